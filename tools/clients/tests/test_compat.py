"""C and Python programs that were written against the last release keep working. See docs/reference/compatibility.md.

The released interfaces are that commit's `quorate.h`, and the lists in tests/compat/last-release. Never edit those.
"""

import inspect
import json
import os
import re
import subprocess
import sys
from inspect import Parameter
from pathlib import Path
from types import SimpleNamespace

import pytest
from conftest import ROOT

import quorate
from quorate.export import _records

PREFIX = Path(os.environ["QUORATE_PREFIX"])
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def released(name):
    text = (ROOT / "tests/compat/last-release" / name).read_text()
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    assert lines
    return lines


def c_checks(header):
    """Yields a C program that compiles and links only while the library offers all that `header` declares."""

    def require(condition, what):
        return f'_Static_assert({condition}, "{what} changed");'

    def has_type(value, type_name):
        return f"__builtin_types_compatible_p(__typeof__({value}), {type_name})"

    header = re.sub(r"//[^\n]*|/\*.*?\*/", "", header, flags=re.S)
    yield "#include <quorate.h>"
    for name, value in re.findall(r"^#define (\w+) (.+)$", header, re.M):
        yield require(f"{name} == {value} && {has_type(name, f'__typeof__({value})')}", name)
    for tag, name in re.findall(r"^typedef (\w+ (\w+))", header, re.M):
        yield require(has_type(f"{name} *", f"{tag} *"), name)
    for name, body in re.findall(r"^typedef enum (\w+) \{(.*?)\}", header, re.M | re.S):
        yield require(f"sizeof({name}) == sizeof(int)", f"the size of {name}")
        for constant, value in re.findall(r"(\w+) = (\w+)", body):
            yield require(f"{constant} == {value}", constant)
    for name, body in re.findall(r"^typedef struct (\w+) \{(.*?)\}", header, re.M | re.S):
        old = f"struct released_{name}"
        yield f"{old} {{{body}}};"
        yield require(f"sizeof({name}) == sizeof({old}) && _Alignof({name}) == _Alignof({old})", f"the size of {name}")
        for field_type, field in re.findall(r"(\w[\w *]*?) ?\b(\w+);", body):
            yield require(f"offsetof({name}, {field}) == offsetof({old}, {field})", f"the offset of {name}.{field}")
            yield require(has_type(f"(({name} *)0)->{field}", field_type), f"the type of {name}.{field}")
    functions = re.findall(r"^(\w[\w *]*?) ?\b(quorate_\w+)(\(.*?\));", header, re.M | re.S)
    assert len(functions) == len(re.findall(r"quorate_\w+\(", header)) > 0
    for result, name, parameters in functions:
        yield require(has_type(name, result + parameters), f"the signature of {name}")
        yield f"void (*const link_{name})(void) = (void (*)(void)){name};"
    yield "int main(void) { return 0; }"


def test_c_library_keeps_released_symbols_layouts_and_constants(tmp_path):
    [commit] = released("commit.txt")
    source = tmp_path / "released.c"
    header = subprocess.check_output(["git", "show", f"{commit}:tools/clients/include/quorate.h"], cwd=ROOT, text=True)
    source.write_text("\n".join(c_checks(header)) + "\n")
    command = ["cc", "-std=c11", f"-I{PREFIX}/include", source, PREFIX / "lib/libquorate.so", "-o", tmp_path / "released"]
    compiler = subprocess.run(command, capture_output=True, text=True)
    assert compiler.returncode == 0, compiler.stderr


def kind_of(owner, name):
    """Returns how a program calls a method."""
    member = inspect.getattr_static(owner, name)
    prefix = "async-" if inspect.iscoroutinefunction(getattr(owner, name)) else ""
    return prefix + ("classmethod" if isinstance(member, classmethod | staticmethod) else "method")


def accepts_released_calls(function, released_parameters):
    """Released parameters keep their name, position, kind and default. New ones are optional."""
    old = inspect.signature(eval(f"lambda {released_parameters}: None")).parameters
    new = inspect.signature(function).parameters
    for position, (name, parameter) in enumerate(old.items()):
        if name not in new or (new[name].kind, new[name].default) != (parameter.kind, parameter.default):
            return False
        if parameter.kind < Parameter.KEYWORD_ONLY and list(new).index(name) != position:
            return False
    return all(name in old or added.default is not Parameter.empty or added.kind in VARIADIC for name, added in new.items())


def python_line_holds(line):
    path, kind, detail = line.split(" ", 2)
    name, _, member = path.partition(".")
    if name not in quorate.__all__ or (member and not hasattr(getattr(quorate, name), member)):
        return False
    owner = getattr(quorate, name)
    value = getattr(owner, member) if member else owner
    match kind:
        case "instance-of":
            return type(value).__name__ == detail
        case "subclass-of":
            return set(detail.split()) <= {base.__name__ for base in value.__mro__}
        case "tuple":
            # A new field would break unpacking.
            return value._fields == tuple(detail.split())
        case "fields":
            return set(detail.split()) <= set(value.__dataclass_fields__)
        case "default":
            return repr(value) == detail
        case "constructor" | "function":
            return accepts_released_calls(value, detail[1:-1])
        case _:
            return kind == kind_of(owner, member) and accepts_released_calls(value, detail[1:-1])


def test_python_package_keeps_released_names_and_arguments():
    assert [line for line in released("python.txt") if not python_line_holds(line)] == []


@pytest.mark.parametrize("line", released("client-commands.txt"), ids=lambda line: line.split(" --")[0])
def test_help_shows_the_released_flags(line):
    programs = {"quorate-http": [os.environ["QUORATE_GATEWAY"]], "quorate-export": [sys.executable, "-m", "quorate.export"]}
    program, *words = line.split()
    flags = {word for word in words if word.startswith("--")}
    subcommands = [word for word in words if word not in flags]
    shown = subprocess.check_output([*programs[program], *subcommands, "--help"], text=True)
    assert flags - set(re.findall(r"--[a-z-]+", shown)) == set()


def test_exporter_reads_the_kafka_records_and_progress_of_release_0_1_8():
    fixture = json.loads((ROOT / "tests/compat/fixtures/a2f15dff/kafka.json").read_text())
    for record in fixture["records"]:
        headers = [(name, value.encode()) for name, value in record["headers"].items()]
        expected = record["read_as"]
        if "message" in record:
            # The exporter recognises a message in the cluster by its checksum.
            expected = (*expected, _records.checksum(bytes.fromhex(record["message"])))
        assert _records.parse(SimpleNamespace(headers=headers.copy)) == expected
    for progress in fixture["progress"]:
        source, exporter, position = progress["read_as"]
        assert progress["key"] == _records.PROGRESS_KEY
        stored = _records.decode_progress(progress["value"].encode())
        assert stored == ((tuple(source), exporter, position, None), None, False)
