"""Prints the licences of the crates that are linked into the packages of the given Cargo manifests."""

import json
import re
import subprocess
import sys
from pathlib import Path

LICENCE_FILE = re.compile(r"licen[cs]e|copying|copyright|notice|unlicense", re.IGNORECASE)


def linked_crates(manifest: str) -> dict[str, tuple[str, Path]]:
    """Returns the licence expression and source directory of each crate, by name and version."""

    def cargo(*arguments: str) -> str:
        return subprocess.check_output(["cargo", *arguments, "--locked", "--manifest-path", manifest], text=True)

    tree = cargo("tree", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version=1", "--filter-platform", host()))["packages"]
    return {
        name: (package["license"], Path(package["manifest_path"]).parent)
        for package in packages
        if package["source"] and (name := f"{package['name']} v{package['version']}") in linked
    }


def host() -> str:
    return subprocess.check_output(["rustc", "--print=host-tuple"], text=True).strip()


def main() -> None:
    crates = {name: crate for manifest in sys.argv[1:] for name, crate in linked_crates(manifest).items()}
    print("Quorate's programs and libraries contain Rust's standard library (MIT OR Apache-2.0) and these crates:\n")
    users: dict[str, list[str]] = {}
    for name, (licence, directory) in sorted(crates.items()):
        print(f"{name}: {licence}")
        for file in sorted(directory.iterdir()):
            if file.is_file() and LICENCE_FILE.match(file.name):
                users.setdefault(file.read_text(encoding="utf-8", errors="replace").strip(), []).append(name)
    for text, names in users.items():
        print("\n" + "=" * 80, *names, "", text, sep="\n")


if __name__ == "__main__":
    main()
