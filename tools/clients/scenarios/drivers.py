"""Controls one program per language, and checks what they saw against the cluster's stream.

A driver gets a client file as its argument. It connects to a sequencer, subscribes to the new messages of `commands`,
and prints `ok`. Then it answers each line of its input with one line:

send TEXT        Queue a command: `ok`
result           Wait for the oldest command: `applied SEQUENCE`, `not-sent`, `unknown`, `replaced`, `number-reused` or
                 `interrupted`
read             Wait for a message: `message NUMBER SEQUENCE TEXT POSITION`, `cut NUMBER`, `denied` or `interrupted`
resume POSITION  Replace the subscription: `ok`
all              Replace it with one of all streams, from the start: `ok`
entry            Read a log entry from that: `STREAM:NUMBER:SEQUENCE` of each message, and the last one's position
progress         Take its position, while no message is waiting: `progress POSITION`
interrupt        From now on, interrupt the waits every millisecond, in the language's own way: `ok`
ticket           Take the client's ticket: `ticket TEXT`
take-over TICKET Take over a session with a spare client: `took LAST_APPLIED`, and `NUMBER:SEQUENCE` of each stored reply
try-over TICKET  Take over a session with a timeout of 300 ms, which must not succeed: `unknown`
open NAME MS      Open a named session with a spare client, whose configured timeout is MS milliseconds: as for take-over
fail             Give up the spare client, as a program does that fails with an exception: `ok`
end              End the spare client's session: `ok`
rejoin TICKET    Resume a session with a spare client: `ok`
swap             Exchange the client and the spare one: `ok`
event            Wait for the client's next event: `connected`, `leader-changed`, `disconnected` or `replaced`
loss             Skip events up to one about acknowledged commands: `lost FIRST LAST` or `in-doubt FIRST LAST`
"""

import json
import os
import queue
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cluster import PATIENCE_S, Cluster

LANGUAGES = ["rust", "c", "python", "java"]


def command_of(language: str) -> list[str]:
    """.ci/java-test builds the drivers into QUORATE_DRIVERS."""
    built = os.environ["QUORATE_DRIVERS"]
    if language == "python":
        return [sys.executable, str(Path(__file__).with_name("driver.py"))]
    if language == "java":
        return ["java", "-Xcheck:jni", "-XX:TieredStopAtLevel=1", "-cp", f"{built}:{os.environ['QUORATE_JAR']}", "Driver"]
    return [f"{built}/{language}"]


class Driver:
    def __init__(self, language: str, process: "subprocess.Popen[str]") -> None:
        assert process.stdin and process.stdout
        self.language, self.process, self.input, self.output = language, process, process.stdin, process.stdout
        self.sent = 0
        self.unanswered: deque[str] = deque()
        self.results: dict[str, str] = {}
        self.messages: list[tuple[int, int, str]] = []
        self.positions: list[str] = []
        self.lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.reader = threading.Thread(target=self._read_lines)
        self.reader.start()

    def _read_lines(self) -> None:
        for line in self.output:
            self.lines.put(line.strip())
        self.lines.put(f"the {self.language} driver has exited")

    def answer(self) -> str:
        try:
            return self.lines.get(timeout=2 * PATIENCE_S)
        except queue.Empty:
            raise TimeoutError(f"the {self.language} driver does not answer") from None

    def ask(self, instruction: str) -> str:
        print(instruction, file=self.input, flush=True)
        return self.answer()

    def expect(self, instruction: str, expected: str = "ok") -> None:
        answer = self.ask(instruction)
        assert answer == expected, f"{self.language}: {instruction} gave {answer}, not {expected}"

    def wait_for(self, instruction: str) -> str:
        deadline = time.monotonic() + PATIENCE_S
        while (answer := self.ask(instruction)) == "interrupted":
            assert time.monotonic() < deadline, f"{self.language}: {instruction} never ends"
        return answer

    def send(self) -> None:
        self.sent += 1
        self.unanswered.append(f"{self.language}-{self.sent}")
        self.expect(f"send {self.unanswered[-1]}")

    def collect(self, *allowed: str) -> None:
        while self.unanswered:
            command, result = self.unanswered.popleft(), self.wait_for("result")
            assert result.split()[0] in allowed, f"{command}: {result}"
            self.results[command] = result

    def read_to(self, count: int) -> None:
        while len(self.messages) < count:
            answer = self.wait_for("read")
            assert answer.startswith(f"message {len(self.messages) + 1} "), f"{self.language}: {answer}"
            _, number, sequence, text, position = answer.split()
            self.messages.append((int(number), int(sequence), text))
            self.positions.append(position)

    def resume_after(self, number: int) -> None:
        del self.messages[number:], self.positions[number:]
        self.expect(f"resume {self.positions[-1]}")

    def ticket(self) -> str:
        word, ticket = self.ask("ticket").split()
        assert word == "ticket"
        return ticket

    def events_until(self, last: str) -> list[str]:
        events = [self.ask("event")]
        while events[-1] != last:
            assert events[-1] in ("connected", "leader-changed", "disconnected"), f"{self.language}: {events}"
            events.append(self.ask("event"))
        return events

    def check(self, stream: list[tuple[int, int, str]]) -> None:
        self.read_to(len(stream))
        assert self.messages == stream, f"{self.language} has read another stream"
        found = [(text, f"applied {sequence}") for _, sequence, text in stream if text.startswith(f"{self.language}-")]
        applied = dict(found)
        # The stream decides the unknown outcomes.
        results = [(text, applied.get(text, "") if end == "unknown" else end) for text, end in self.results.items()]
        assert found == [result for result in results if result[1].startswith("applied")]


class Drivers(list[Driver]):
    """All languages at once."""

    def send(self, count: int) -> None:
        for _ in range(count):
            for driver in self:
                driver.send()

    def collect(self, *allowed: str) -> None:
        for driver in self:
            driver.collect(*allowed)

    def swap(self) -> None:
        for driver in self:
            driver.expect("swap")

    def exchange(self, count: int) -> None:
        """Applies `count` further commands per language, and reads all messages."""
        self.send(count)
        self.collect("applied")
        applied = sum(result.startswith("applied") for driver in self for result in driver.results.values())
        for driver in self:
            driver.read_to(applied)


def stored_stream(cluster: Cluster) -> list[tuple[int, int, str]]:
    lines = cluster.run("subscribe", "--stream=commands", "--from=1", "--no-follow", "--json", node=cluster.leader())
    return [(line["number"], line["sequence"], line["text"]) for line in map(json.loads, lines.splitlines())]


@contextmanager
def running(cluster: Cluster, settings: str = "") -> Iterator[Drivers]:
    """Starts the drivers, with `settings` added to their client files.

    Afterwards it checks that each command was applied once and in order, and each stream read without a gap or repeat.
    """
    with ExitStack() as stack:
        drivers = Drivers()
        for language in LANGUAGES:
            file = cluster.directory / f"{language}.toml"
            file.write_text(cluster.client_file.read_text() + settings.format(language=language))
            command = [*command_of(language), str(file)]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            drivers.append(Driver(language, stack.enter_context(process)))
            stack.callback(drivers[-1].reader.join)
            stack.callback(process.kill)
        assert [driver.answer() for driver in drivers] == ["ok"] * len(drivers)
        yield drivers
        stream = stored_stream(cluster)
        for driver in drivers:
            driver.check(stream)
            driver.input.close()
        assert [driver.process.wait(PATIENCE_S) for driver in drivers] == [0] * len(drivers)
