"""C and Python programs that were written against a release keep working. See docs/reference/compatibility.md.

The released interfaces are each commit's `quorate.h`, and `python.txt` in tests/compat/COMMIT. Never edit that list.
"""

import inspect
import os
import re
import subprocess
from inspect import Parameter
from pathlib import Path

import pytest
from conftest import ROOT

import quorate

PREFIX = Path(os.environ["QUORATE_PREFIX"])
RELEASES = ["64d6fc3b", "d5a20ae4", "9e3cac74", "801528a2", "0876a41c", "5247e530", "4e8f9c9e"]
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def released(commit, name):
    return (ROOT / "tests/compat" / commit / name).read_text()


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


@pytest.mark.parametrize("commit", RELEASES)
def test_c_library_keeps_released_symbols_layouts_and_constants(commit, tmp_path):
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


@pytest.mark.parametrize("commit", RELEASES)
def test_python_package_keeps_released_names_and_arguments(commit):
    lines = [line for line in released(commit, "python.txt").splitlines() if not line.startswith("#")]
    assert lines
    assert [line for line in lines if not python_line_holds(line)] == []
