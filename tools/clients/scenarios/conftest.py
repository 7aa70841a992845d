import pytest

pytest.register_assert_rewrite("drivers")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Prints the totals as cargo does, for the last line of .ci/run."""
    passed, failed, errors = (len(terminalreporter.stats.get(key, [])) for key in ("passed", "failed", "error"))
    terminalreporter.write_line(f"test result: scenarios and Java. {passed} passed; {failed + errors} failed;")
