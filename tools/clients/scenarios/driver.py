"""The Python client, as a program that drivers.py controls."""

import signal
import sys
import traceback
from collections import deque
from contextlib import suppress
from dataclasses import replace
from types import FrameType

import quorate

FAILURES: dict[type[BaseException], str] = {
    KeyboardInterrupt: "interrupted",
    quorate.UnknownOutcomeError: "unknown",
    quorate.TakeoverUnknownError: "unknown",
    quorate.StoppedError: "not-sent",
    quorate.NotSentError: "not-sent",
    quorate.DeniedError: "denied",
    quorate.ReplacedError: "replaced",
    quorate.NumberReusedError: "number-reused",
}


class Driver:
    def __init__(self, file: str) -> None:
        self.config = quorate.Config(file, timeout=60)
        self.client = self.spare = quorate.Client(self.config)
        self.subscription = quorate.Subscription(self.config, "commands")
        self.pending: deque[quorate.Pending] = deque()

    def send(self, command: str) -> str:
        self.pending.append(self.client.submit(command.encode()))
        return "ok"

    def result(self) -> str:
        try:
            reply = self.pending[0].result()
        except quorate.Error:
            self.pending.popleft()
            raise
        self.pending.popleft()
        return f"applied {int.from_bytes(reply, 'little')}"

    def read(self) -> str:
        try:
            message = next(self.subscription)
        except quorate.CutError as cut:
            return f"cut {cut.start}"
        return f"message {message.number} {message.sequence} {message.data.decode()} {message.position}"

    def resume(self, position: str) -> str:
        self.subscription.close()
        self.subscription = quorate.Subscription(self.config, position.partition(":")[0], after=position)
        return "ok"

    def all(self) -> str:
        self.subscription.close()
        self.subscription = quorate.Subscription(self.config, quorate.ALL_STREAMS, start=1)
        return "ok"

    def entry(self) -> str:
        messages = [next(self.subscription)]
        while not messages[-1].ends_entry:
            messages.append(next(self.subscription))
        return "".join(f"{one.stream}:{one.number}:{one.sequence} " for one in messages) + messages[-1].position

    def progress(self) -> str:
        return f"progress {self.subscription.progress}"

    def ticket(self) -> str:
        return f"ticket {self.client.ticket()}"

    def take_over(self, ticket: str) -> str:
        self.spare, takeover = quorate.Client.take_over(self.config, ticket)
        return describe(takeover)

    def try_over(self, ticket: str) -> str:
        return describe(quorate.Client.take_over(replace(self.config, timeout=0.3), ticket)[1])

    def open(self, name: str, timeout_ms: str) -> str:
        self.spare, takeover = quorate.Client.open_session(replace(self.config, timeout=int(timeout_ms) / 1000), name)
        return describe(takeover)

    def fail(self) -> str:
        with suppress(ZeroDivisionError), self.spare:
            raise ZeroDivisionError
        return "ok"

    def end(self) -> str:
        self.spare.end_session()
        return "ok"

    def rejoin(self, ticket: str) -> str:
        self.spare = quorate.Client(replace(self.config, ticket=ticket))
        return "ok"

    def swap(self) -> str:
        self.client, self.spare = self.spare, self.client
        return "ok"

    def event(self) -> str:
        return next(self.client.events()).kind.name.lower().replace("_", "-")

    def loss(self) -> str:
        event = next(event for event in self.client.events() if event.commands)
        word = "lost" if event.kind == quorate.EventKind.COMMANDS_LOST else "in-doubt"
        return f"{word} {event.commands[0]} {event.commands[-1]}"

    def interrupt(self) -> str:
        signal.signal(signal.SIGALRM, interrupt_wait)
        signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
        return "ok"


def describe(takeover: quorate.Takeover) -> str:
    return f"took {takeover.last_applied}" + "".join(f" {one.number}:{one.sequence}" for one in takeover.replies)


def interrupt_wait(number: int, frame: FrameType | None) -> None:
    """Raises anywhere inside the two calls that wait, but not in this program's own bookkeeping."""
    stack = [caller.f_code for caller, _ in traceback.walk_stack(frame)]
    if interrupt_wait.__code__ not in stack and {Driver.result.__code__, Driver.read.__code__} & set(stack[1:]):
        raise KeyboardInterrupt


def main() -> None:
    driver = Driver(sys.argv[1])
    print("ok", flush=True)
    for line in sys.stdin:
        instruction, *arguments = line.split()
        try:
            answer = getattr(driver, instruction.replace("-", "_"))(*arguments)
        except tuple(FAILURES) as failure:
            answer = FAILURES[type(failure)]
        print(answer, flush=True)
    signal.setitimer(signal.ITIMER_REAL, 0)
    driver.client.close()
    driver.spare.close()


if __name__ == "__main__":
    main()
