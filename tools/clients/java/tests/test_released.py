"""Java programs that were compiled against the last release keep working. See docs/reference/compatibility.md.

The released API is tests/compat/last-release/java.txt. Never edit it.
To write the list of a new release, run this file with its jar.
"""

import os
import re
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

RELEASED_API = Path(__file__).resolve().parents[4] / "tests/compat/last-release/java.txt"


def public_api(jar: str) -> set[str]:
    """Returns one line for each supertype and each member, also an inherited one, of each public type."""
    with zipfile.ZipFile(jar) as archive:
        files = [name for name in archive.namelist() if name.endswith(".class") and not name.endswith("-info.class")]
    names = [name.removesuffix(".class").replace("/", ".") for name in files]
    command = ["javap", "-J-XX:TieredStopAtLevel=1", "-protected", "-constants", "-cp", jar, *names]
    listing = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    pattern = r"^([a-z ]*(?:class|interface)) ([\w.$]+)(.*) \{\n((?:  .*\n)*)\}"
    types = {name: (kind.split(), rest, body) for kind, name, rest, body in re.findall(pattern, listing, re.M)}
    assert len(types) == len(names)

    def facts(name: str) -> Iterator[str]:
        _, rest, body = types[name]
        yield from (member.strip().removesuffix(";") for member in body.splitlines())
        while "<" in rest:
            rest = re.sub(r"<[^<>]*>", "", rest)
        for supertype in re.findall(r"\w+\.[\w.$]+", rest):
            yield f"is {supertype}"
            if supertype in types:
                yield from facts(supertype)

    lines = set()
    for name, (kind, _, _) in types.items():
        if "public" in kind:
            extensible = [] if "final" in kind else ["can be extended"]
            lines |= {f"{name}: {fact}" for fact in [f"public {kind[-1]}", *extensible, *facts(name)]}
    return lines


def test_jar_keeps_released_types_and_signatures():
    released = {line for line in RELEASED_API.read_text().splitlines() if not line.startswith("#")}
    assert released
    assert sorted(released - public_api(os.environ["QUORATE_JAR"])) == []


if __name__ == "__main__":
    print("# The public API of the Java client, written by test_released.py. Never edit this file.")
    print("\n".join(sorted(public_api(sys.argv[1]))))
