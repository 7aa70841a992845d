"""The same faults for the Rust, C, Python and Java clients. Run them with .ci/java-test."""

import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from drivers import LANGUAGES, running
from faults import FaultyCluster, eventually
from slow_link import slow_link

from cluster import NODES, PATIENCE_S


def test_leader_crash(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster:
        leader = cluster.leader()
        cluster.subscribe_first_at(leader)
        with running(cluster) as drivers:
            drivers.exchange(20)
            # Some of these are committed but unanswered, and all of the next ones are unanswered.
            drivers.send(50)
            cluster.freeze(leader)
            drivers.send(50)
            cluster.kill(leader)
            drivers.exchange(50)


def test_takeover_from_a_living_client_survives_a_leader_crash(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        drivers.exchange(5)
        tickets = [driver.ticket() for driver in drivers]
        drivers.exchange(15)
        # Each language takes over from the previous one, with an old ticket, while that one keeps sending.
        for index, primary in enumerate(drivers):
            standby = drivers[(index + 1) % len(drivers)]
            print(f"take-over {tickets[index]}", file=standby.input, flush=True)
            while standby.lines.empty() and len(primary.unanswered) < 200:
                primary.send()
            word, last_applied, *replies = standby.answer().split()
            stored = dict(reply.split(":") for reply in replies)
            assert word == "took" and int(last_applied) >= 20 and list(stored)[-1] == last_applied
            primary.collect("applied", "replaced")
            for number, (command, result) in enumerate(primary.results.items(), 1):
                if str(number) in stored:
                    assert result in ("replaced", f"applied {stored[str(number)]}")
                    primary.results[command] = f"applied {stored[str(number)]}"
                assert primary.results[command].startswith("applied") == (number <= int(last_applied))
            assert primary.events_until("replaced")[0] == "connected"

        drivers.swap()
        drivers.exchange(10)
        cluster.kill(cluster.leader())
        drivers.swap()
        drivers.send(10)
        drivers.collect("replaced")
        drivers.swap()
        drivers.exchange(20)
        for driver in drivers:
            events = driver.events_until("leader-changed")
            assert (events[0], events[-2], driver.ask("event")) == ("connected", "disconnected", "connected")


def test_named_session_passes_between_languages_and_ends_only_on_request(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        for driver in drivers:
            driver.expect(f"open {driver.language} 60000", "took 0")
        drivers.swap()
        drivers.exchange(3)
        for index, primary in enumerate(drivers):
            standby = drivers[(index + 1) % len(drivers)]
            sequence = primary.results[f"{primary.language}-3"].split()[1]
            assert re.fullmatch(f"took 3 (.* )?3:{sequence}", standby.ask(f"open {primary.language} 60000"))
            primary.send()
            primary.collect("replaced")
        drivers.swap()
        drivers.exchange(2)
        drivers.swap()
        for driver in drivers:
            driver.expect("fail")
        for driver in drivers:
            assert driver.ask(f"open {driver.language} 60000").startswith("took 5 "), driver.language
            driver.expect("end")
            driver.expect(f"open {driver.language} 60000", "took 0")


def test_named_session_waits_out_an_outage_beyond_its_timeout(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        for driver in drivers:
            driver.expect(f"open {driver.language} 100", "took 0")
        drivers.swap()
        for node in NODES:
            cluster.freeze(node)
        drivers.send(3)
        for driver in drivers:
            print(f"open late-{driver.language} 100", file=driver.input, flush=True)
        time.sleep(1)
        for node in NODES:
            cluster.thaw(node)
        assert [driver.answer() for driver in drivers] == ["took 0"] * len(drivers)
        drivers.exchange(3)


def test_name_keeps_its_last_number_after_its_session_has_expired(tmp_path: Path) -> None:
    timeouts = ["timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=3000", "timing.session_timeout_max_ms=3000"]
    with FaultyCluster(tmp_path, *timeouts) as cluster, running(cluster) as drivers:
        for driver in drivers:
            driver.expect(f"open {driver.language} 60000", "took 0")
        drivers.swap()
        drivers.exchange(3)
        drivers.swap()
        for driver in drivers:
            driver.expect("fail")
        cluster.wait_for(cluster.leader(), lambda status: status["words"]["sessions"] <= len(drivers))
        for driver in drivers:
            driver.expect(f"open {driver.language} 60000", "took 3")
        drivers.swap()
        drivers.exchange(2)
        drivers.swap()
        for driver in drivers:
            driver.expect("end")
            driver.expect(f"open {driver.language} 60000", "took 0")


def test_unanswered_takeover_has_an_unknown_outcome(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        drivers.exchange(1)
        tickets = [driver.ticket() for driver in drivers]
        followers = set(NODES) - {cluster.leader()}
        for node in followers:
            cluster.freeze(node)
        for driver, ticket in zip(drivers, tickets, strict=True):
            driver.expect(f"try-over {ticket}", "unknown")
        for node in followers:
            cluster.thaw(node)


def test_named_session_reports_its_lost_commands_before_it_stops(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        for driver in drivers:
            driver.expect(f"open {driver.language} 60000", "took 0")
        drivers.swap()
        drivers.exchange(2)
        survivor = (cluster.leader() + 1) % len(NODES)
        cluster.wait_for(survivor, lambda status: status["sequence"] >= drivers[0].messages[-1][1])
        cluster.kill(survivor)
        drivers.send(3)
        drivers.collect("applied")
        for node in NODES:
            cluster.kill(node)
        drivers.send(1)
        cluster.run("recover", "--yes", node=survivor)
        cluster.restart(survivor)
        drivers.collect("unknown", "not-sent")
        for driver in drivers:
            driver.expect("loss", "lost 3 5")
            driver.results |= dict.fromkeys(list(driver.results)[2:], "lost")


def test_resumed_client_with_other_bytes_gets_no_reply(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        tickets = [driver.ticket() for driver in drivers]
        drivers.exchange(1)
        for driver, ticket in zip(drivers, tickets, strict=True):
            driver.expect(f"rejoin {ticket}")
        drivers.swap()
        drivers.send(3)
        drivers.collect("number-reused")


def test_forced_recovery(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        drivers.exchange(20)
        kept = len(drivers[0].messages)
        survivor = (cluster.leader() + 1) % len(NODES)
        cluster.wait_for(survivor, lambda status: status["sequence"] >= drivers[0].messages[-1][1])
        cluster.kill(survivor)
        drivers.exchange(10)
        for node in NODES:
            cluster.kill(node)
        drivers.send(10)
        cluster.run("recover", "--yes", node=survivor)
        cluster.restart(survivor)

        # These followed commands that are lost, so they must not be applied as if nothing had happened.
        drivers.collect("unknown", "not-sent")
        for driver in drivers:
            driver.expect("loss", "lost 21 30")
        # The new history reuses the lost messages' numbers, and grows beyond them.
        drivers.send(30)
        drivers.collect("applied")
        for driver in drivers:
            driver.results |= dict.fromkeys(list(driver.results)[20:40], "lost")
            driver.expect("read", f"cut {kept + 1}")
            driver.resume_after(kept)
        drivers.exchange(10)


def test_revoked_credential(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster:
        cluster.administer("identity", "issue", *LANGUAGES)
        with running(cluster, 'credential_file = "{language}.credential"\n') as drivers:
            drivers.exchange(20)
            for language in LANGUAGES:
                cluster.administer("identity", "revoke", language)
            # The first command may find the old session, and the second asks for a new one.
            for allowed in [("unknown", "not-sent"), ("not-sent",)]:
                drivers.send(1)
                drivers.collect(*allowed)
            for driver in drivers:
                driver.results |= dict.fromkeys(list(driver.results)[20:], "refused")
                driver.expect("read", "denied")
                (tmp_path / f"{driver.language}.credential").unlink()

            cluster.administer("identity", "issue", *LANGUAGES)
            drivers.send(20)
            drivers.collect("applied")
            for driver in drivers:
                driver.resume_after(len(driver.messages))


def test_all_streams_survive_a_leader_crash(tmp_path: Path) -> None:
    def trade(number: int) -> None:
        for offset, (trader, side) in enumerate([("ann", "sell"), ("bob", "buy")]):
            command = [str(cluster.program), "send", f"--credential={trader}.credential", "--config", str(cluster.config(0))]
            order = f"new {side} 5 @ 10.00 id {2 * number + offset}"
            subprocess.run(
                command, input=order, text=True, cwd=tmp_path, check=True, capture_output=True, timeout=PATIENCE_S
            )

    def entries(language: str) -> list[str]:
        flags = ["--all", "--no-follow", "--json", f"--credential={language}.credential"]
        text = ""
        for line in map(json.loads, cluster.run("subscribe", *flags, node=cluster.leader()).splitlines()):
            text += "{stream}:{number}:{sequence} ".format(**line) + (line["after"] + "\n" if line["ends_entry"] else "")
        return text.splitlines()

    with FaultyCluster(tmp_path, service="book") as cluster:
        cluster.administer("identity", "issue", "ann", "bob", *LANGUAGES)
        for language in LANGUAGES:
            cluster.administer("identity", "grant", language, "ann")
        leader = cluster.leader()
        cluster.subscribe_first_at(leader)
        with running(cluster, 'credential_file = "{language}.credential"\n') as drivers:
            trade(1)
            before = entries("c")
            for driver in drivers:
                driver.expect("all")
                assert [driver.ask("entry") for _ in before] == before
                driver.expect("progress", f"progress {before[-1].split()[-1]}")
            cluster.kill(leader)
            cluster.leader()
            trade(2)
            after = entries("c")[len(before) :]
            assert "@ann:2:" in after[-1] and not any("@bob" in entry for entry in before + after)
            for driver in drivers:
                assert [driver.ask("entry") for _ in after] == after
                driver.expect(f"resume {before[-1].split()[-1]}")
                driver.expect("entry", after[0])


def test_site_switch(tmp_path: Path) -> None:
    sites = ["members.0.site=london", "members.1.site=paris", "members.2.site=paris"]
    with FaultyCluster(tmp_path, *sites) as cluster, running(cluster) as drivers, ThreadPoolExecutor() as operator:
        drivers.exchange(20)
        assert cluster.leader() == 0
        switch = operator.submit(eventually, lambda: cluster.run("site", "switch", "paris"))
        while not switch.done():
            drivers.exchange(5)
        switch.result()
        assert cluster.leader() != 0
        drivers.send(20)
        cluster.kill(0)
        drivers.exchange(20)


def test_slow_link(tmp_path: Path) -> None:
    faults = ["faults.delay_ms=30", "faults.reorder_ms=10", "faults.loss=0.05", "faults.duplicate=0.05"]
    cluster = FaultyCluster(tmp_path, *faults, "transport.shared_memory=false", "output.tls=true")
    with cluster, ExitStack() as links:

        def relayed(output: str) -> str:
            return re.sub(r"\d+$", lambda port: str(links.enter_context(slow_link(int(port[0])))), output)

        cluster.change_outputs(lambda outputs: [relayed(output) for output in outputs])
        with running(cluster) as drivers:
            drivers.exchange(300)


def test_interrupted_wait(tmp_path: Path) -> None:
    with FaultyCluster(tmp_path) as cluster, running(cluster) as drivers:
        for node in NODES:
            cluster.freeze(node)
        drivers.send(10)
        for driver in drivers:
            driver.expect("interrupt")
            driver.expect("result", "interrupted")
            driver.expect("read", "interrupted")
        for node in NODES:
            cluster.thaw(node)
        # Now the interruptions race with replies and messages.
        for _ in range(20):
            drivers.exchange(10)
