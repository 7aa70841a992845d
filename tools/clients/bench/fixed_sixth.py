"""A pytest plugin that chooses about a sixth of the tests by their names, for the checks of a merge."""

import zlib
from pathlib import Path

import pytest

# These check what the last release's programs rely on, so all of their tests run.
WHOLE_FILES: frozenset[str] = frozenset({"test_compat.py", "test_released.py"})


def checksum(item: pytest.Item) -> int:
    return zlib.crc32(item.name.encode())


def chosen_of(path: Path, items: list[pytest.Item]) -> list[pytest.Item]:
    if path.name in WHOLE_FILES or path.parent.name == "behaviour":
        return items
    return [item for item in items if checksum(item) % 6 == 0] or [min(items, key=checksum)]


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    chosen: set[pytest.Item] = set()
    for path in {item.path for item in items}:
        chosen.update(chosen_of(path, [item for item in items if item.path == path]))
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = [item for item in items if item in chosen]
