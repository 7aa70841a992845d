#!/usr/bin/env python3
"""Prints Rust code that compiles only while a release's documented API is intact.

Usage: generate.py FOLDER > ../last-release/api.rs.in

FOLDER has the rustdoc JSON (Rust 1.95) of the release's crates. Run these commands in the root of the release:

    export RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Zunstable-options --output-format json --document-hidden-items'
    cargo doc --no-deps --lib --features fix,sim --target-dir target/api    # writes target/api/doc

The output has a line for the names of each module, and a line for each item with its signatures, fields, variants and
traits. Hidden items are left out, except those in NEEDED.
"""

import collections
import gc
import json
import pathlib
import sys

# The hidden paths that a program needs to follow src/api/environment.md.
NEEDED = {
    "quorate::conformance::disk",
    "quorate::conformance::hot_tier",
    "quorate::conformance::network",
    "quorate::io::net::udp::UdpNetwork",
    "quorate::link::Wake",
    "quorate::stream::auth::authenticator::Authenticator",
    "quorate::stream::transport::datagram::DatagramHeader",
}
# What needs no path in the output.
PRELUDE = set("AsRef Box Clone Copy Default Eq Fn FnMut FnOnce From Into IntoIterator Iterator Option Ord".split())
PRELUDE |= set("PartialEq PartialOrd Send Sized String Sync Vec".split())
DERIVED = set("Clone Copy Debug Default Display Eq Error Hash Ord PartialEq PartialOrd".split())
# Rustdoc names the module that defines an item, which may be private.
FOREIGN = {"Receiver": "crossbeam_channel::Receiver", "Sender": "crossbeam_channel::Sender"}
FOREIGN |= {"DeserializeOwned": "serde::de::DeserializeOwned"}
FACADES = {"clap_builder": "clap", "serde_core": "serde"}
# The keys under which rustdoc stores ids.
ID_KEYS = {"id", "items", "impls", "implementations", "fields", "variants", "tuple"}
STD_MODULES = {"core::sync::atomic", "std::sync::mpsc", "std::os::fd", "std::os::unix::net"}


class Unnameable(Exception):
    """The type has no documented path, so a program that follows the manual does not write it down."""


def kind(item):
    return next(iter(item["inner"].items()))


def angled(parts):
    return f"<{', '.join(parts)}>" if parts else ""


def is_hidden(item):
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def load(folder):
    """The items and summaries of all crates, and the id of the root module. An item has the same id in every crate."""
    crates = {file.stem: json.loads(file.read_bytes()) for file in sorted(pathlib.Path(folder).glob("quorate*.json"))}
    defined = {
        (summary["kind"], *summary["path"]): (name, int(id))
        for name, crate in crates.items()
        for id, summary in crate["paths"].items()
        if summary["crate_id"] == 0
    }

    def common_id(name, id):
        summary = crates[name]["paths"].get(str(id))
        if not summary or summary["crate_id"] == 0:
            return (name, id)
        return defined.get((summary["kind"], *summary["path"]), (name, id))

    def renumbered(name, value, key=None):
        if isinstance(value, dict):
            return {key: renumbered(name, part, key) for key, part in value.items()}
        if isinstance(value, list):
            return [renumbered(name, part, key) for part in value]
        return common_id(name, value) if key in ID_KEYS and isinstance(value, int) else value

    items, summaries = {}, {}
    for name, crate in crates.items():
        summaries |= {(name, int(id)): summary for id, summary in crate["paths"].items()}
        for item in crate["index"].values():
            # Most items are copies of blanket implementations, which no check reads.
            if not item["inner"].get("impl", {}).get("blanket_impl"):
                items[name, item["id"]] = renumbered(name, item)
    # A type's own crate does not know which traits of higher crates it implements.
    for id, item in items.items():
        target = item["inner"].get("impl", {}).get("for", {}).get("resolved_path", {}).get("id")
        if target in items and target[0] != id[0] and item["crate_id"] == 0:
            kind(items[target])[1].get("impls", []).append(id)
    return items, summaries, ("quorate", crates["quorate"]["root"])


class Api:
    def __init__(self, folder):
        self.items, self.summaries, root = load(folder)
        self.paths = collections.defaultdict(list)  # the promised paths of each item
        self.walk(root, "quorate", False)
        self.self_type = None  # what `Self` stands for
        self.self_trait = None
        self.elided = None  # the name of an elided lifetime

    def exports(self, module):
        """The name and id of each public item of a module, and whether it is hidden there."""
        named, globbed = [], []
        for id in self.items[module]["inner"]["module"]["items"]:
            item = self.items[id]
            if item["visibility"] != "public":
                continue
            use = item["inner"].get("use")
            if not use:
                named.append((item["name"], id, is_hidden(item)))
            elif use["is_glob"]:
                globbed += [(name, id, hidden or is_hidden(item)) for name, id, hidden in self.exports(use["id"])]
            else:
                target = self.items.get(use["id"])
                named.append((use["name"], use["id"], is_hidden(item) or bool(target and is_hidden(target))))
        taken = {name for name, _, _ in named}
        return named + [export for export in globbed if export[0] not in taken]

    def walk(self, module, prefix, is_in_hidden):
        for name, id, hidden in self.exports(module):
            path = f"{prefix}::{name}"
            hidden = (hidden or is_in_hidden) and path not in NEEDED
            if id not in self.items and self.is_ours(id):
                sys.exit(f"{path} is defined in a crate whose JSON is missing or does not have it")
            if not hidden:
                self.paths[id].append(path)
            if id in self.items and "module" in self.items[id]["inner"]:
                self.walk(id, path, hidden)

    def is_ours(self, id):
        return id not in self.summaries or self.summaries[id]["path"][0].startswith("quorate")

    def impls(self, item):
        blocks = (self.items[id] for id in kind(item)[1].get("impls", []) if id in self.items)
        return [block["inner"]["impl"] for block in blocks if not is_hidden(block)]

    def members(self, item):
        """Documented inherent items with their impl blocks."""
        inherent = [impl for impl in self.impls(item) if not impl["trait"]]
        pairs = [(impl, self.items[id]) for impl in inherent for id in impl["items"]]
        return [(impl, member) for impl, member in pairs if member["visibility"] == "public" and not is_hidden(member)]

    def fields(self, shape):
        """Documented fields of a struct or variant, and whether it has no others."""
        if isinstance(shape, str):
            return [], True
        form, body = next(iter(shape.items()))
        ids = body if form == "tuple" else body["fields"]
        fields = [self.items[id] for id in ids if id is not None and not is_hidden(self.items[id])]
        return fields, len(fields) == len(ids) and (form == "tuple" or not body["has_stripped_fields"])

    def public_name(self, id):
        if id not in self.paths:
            raise Unnameable
        return min(self.paths[id], key=lambda path: (len(path), path))

    def name(self, id):
        if self.is_ours(id):
            return self.public_name(id)
        path = self.summaries[id]["path"]
        if path[0] == "zerocopy" and "little_endian" in path:
            return f"zerocopy::little_endian::{path[-1]}"
        if path[0] not in ("std", "core", "alloc"):
            return FOREIGN.get(path[-1], f"{FACADES.get(path[0], path[0])}::{path[-1]}")
        if path[-1] in PRELUDE or path[1:] == ["result", "Result"]:
            return path[-1]
        module = next((m for m in STD_MODULES if "::".join(path).startswith(m)), "::".join(path[:2]))
        return f"std::{module.split('::', 1)[1]}::{path[-1]}"

    def lifetime(self, name):
        return self.elided or name if name in (None, "'_") else name

    def path(self, path):
        form, body = next(iter((path["args"] or {"angle_bracketed": {"args": [], "constraints": []}}).items()))
        if form == "parenthesized":
            return self.name(path["id"]) + self.callable(body["inputs"], body["output"])
        return self.name(path["id"]) + self.arguments(body)

    def arguments(self, body):
        show = {"lifetime": self.lifetime, "type": self.type, "const": lambda const: const["expr"]}
        parts = [show[form](value) for argument in body["args"] for form, value in argument.items()]
        for constraint in body["constraints"]:
            binding = constraint["binding"]
            if "equality" in binding:
                parts.append(f"{constraint['name']} = {self.type(binding['equality']['type'])}")
            else:
                parts.append(f"{constraint['name']}: {self.bounds(binding['constraint'])}")
        return angled(parts)

    def callable(self, inputs, output):
        outer, self.elided = self.elided, None
        text = f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")
        self.elided = outer
        return text

    def bounds(self, bounds):
        def show(form, body):
            if form == "outlives":
                return self.lifetime(body)
            if form == "use":
                return f"use<{', '.join(self.lifetime(name) for part in body for name in part.values())}>"
            binder = angled([parameter["name"] for parameter in body["generic_params"]])
            return (binder and f"for{binder} ") + "?" * (body["modifier"] == "maybe") + self.path(body["trait"])

        return " + ".join(show(*pair) for bound in bounds for pair in bound.items())

    def type(self, type):
        form, body = next(iter(type.items()))
        if form == "primitive":
            return "!" if body == "never" else body
        if form == "generic":
            return self.self_type or body if body == "Self" else body
        if form == "resolved_path":
            return self.path(body)
        if form == "tuple":
            return "(" + "".join(f"{self.type(part)}, " for part in body).rstrip() + ")"
        if form == "slice":
            return f"[{self.type(body)}]"
        if form == "array":
            if not body["len"].isdigit() and len(body["len"]) > 1:
                raise Unnameable
            return f"[{self.type(body['type'])}; {body['len']}]"
        if form == "borrowed_ref":
            lifetime, target = self.lifetime(body["lifetime"]), self.type(body["type"])
            target = f"({target})" if " + " in target and target.startswith(("dyn", "impl")) else target
            return "&" + (f"{lifetime} " if lifetime else "") + "mut " * body["is_mutable"] + target
        if form == "raw_pointer":
            return ("*mut " if body["is_mutable"] else "*const ") + self.type(body["type"])
        if form == "impl_trait":
            return f"impl {self.bounds(body)}"
        if form == "dyn_trait":
            traits = [self.path(one["trait"]) for one in body["traits"]]
            return "dyn " + " + ".join(traits + [self.lifetime(body["lifetime"])] * bool(body["lifetime"]))
        if form == "function_pointer":
            return "fn" + self.callable([type for _, type in body["sig"]["inputs"]], body["sig"]["output"])
        assert form == "qualified_path", form
        arguments = self.arguments(body["args"]["angle_bracketed"]) if body["args"] else ""
        return f"<{self.type(body['self_type'])} as {self.path(body['trait'])}>::{body['name']}{arguments}"

    def type_if_nameable(self, type):
        try:
            return self.type(type)
        except Unnameable:
            return None

    def generics(self, *lists):
        """Lifetime parameters, other parameters and where predicates."""
        lifetimes, others, predicates = [], [], []
        for generics in lists:
            for parameter in generics["params"]:
                name, (form, body) = parameter["name"], next(iter(parameter["kind"].items()))
                if form == "lifetime":
                    lifetimes += [name] * (name != "'_")
                elif form == "const":
                    others.append(f"const {name}: {self.type(body['type'])}")
                elif not body["is_synthetic"]:
                    others.append(name + (f": {self.bounds(body['bounds'])}" if body["bounds"] else ""))
            for predicate in generics["where_predicates"]:
                body = predicate["bound_predicate"]
                predicates.append(f"{self.type(body['type'])}: {self.bounds(body['bounds'])}")
        return lifetimes, others, predicates

    @staticmethod
    def names(parameters):
        return [parameter.removeprefix("const ").split(":")[0] for parameter in parameters]

    def call(self, callee, function, outer=None, extra=()):
        """A function with the same signature that calls `callee`."""
        own = self.generics(function["generics"])
        lifetimes, others, predicates = self.generics(*[outer] * bool(outer), function["generics"])
        inputs, output = function["sig"]["inputs"], function["sig"]["output"]
        types = [self.type_if_nameable(type) for _, type in inputs]
        if inputs and inputs[0][0] == "self" and "borrowed_ref" in inputs[0][1] and not types[0].startswith("&'"):
            self.elided, types[0] = "'own", "&'own " + types[0][1:]
            lifetimes.append(self.elided)
        result = output and self.type_if_nameable(output)
        returned = f" -> {result}" if result else ""
        self.elided = None
        parameters = [f"a{n}: {type}" for n, type in enumerate(types) if type]
        arguments = [f"a{n}" if type else "any()" for n, type in enumerate(types)]
        if not any("&" in type or "'" in type for type in parameters):
            # No argument lends the result its lifetime.
            returned = returned.replace("'_", "'static")
        header = function["header"]
        turbofish = "::" + angled(self.names(own[1])) if own[1] else ""
        body = f"{callee}{turbofish}({', '.join(arguments)})" + ".await" * header["is_async"]
        body = f"std::mem::forget({body})" if output and not result else body
        return (
            f"{'const ' * header['is_const']}{'async ' * header['is_async']}fn f{angled(lifetimes + others + list(extra))}"
            f"({', '.join(parameters)}){returned}"
            f"{' where ' * bool(predicates)}{', '.join(predicates)} "
            + (f"{{ unsafe {{ {body} }} }}" if header["is_unsafe"] else f"{{ {body} }}")
        )

    def member(self, impl, member):
        self.self_type = self.type(impl["for"])
        what, inner = kind(member)
        path = f"<{self.self_type}>::{member['name']}"
        if what == "function":
            return self.call(path, inner, impl["generics"])
        lifetimes, others, _ = self.generics(impl["generics"])
        self.elided = "'static"
        return f"fn f{angled(lifetimes + others)}() {{ let _: {self.type(inner['type'])} = {path}; }}"

    def on_value(self, id, body):
        """A function whose argument `v` has the type `id`."""
        lifetimes, others, predicates = self.generics(kind(self.items[id])[1]["generics"])
        self.self_type = self.name(id) + angled(lifetimes + self.names(others))
        where = " where " * bool(predicates) + ", ".join(predicates)
        return f"fn f{angled(lifetimes + others)}(v: {self.self_type}){where} {{ {body()} }}"

    def field_type(self, field, value):
        return f"let _: &{self.type_if_nameable(field['inner']['struct_field']) or '_'} = &{value};"

    def variant(self, id, variant):
        fields, all_public = self.fields(variant["inner"]["variant"]["kind"])
        rest = "" if all_public and "non_exhaustive" not in variant["attrs"] else ".."
        bound = "".join(f"{field['name']}: a{n}, " for n, field in enumerate(fields))
        types = " ".join(self.field_type(field, f"a{n}") for n, field in enumerate(fields))
        pattern = f"{self.name(id)}::{variant['name']} {{ {bound}{rest} }}"
        return f"{pattern} => {{ {types} }}" if fields else f"{pattern} => {{}}"

    def literal(self, path, shape):
        return f"{path} {{ {', '.join(field['name'] + ': any()' for field in self.fields(shape)[0])} }}"

    def fields_and_literal(self, id, shape):
        fields, all_public = self.fields(shape)
        checks = [self.field_type(field, f"v.{field['name']}") for field in fields]
        if all_public and "non_exhaustive" not in self.items[id]["attrs"]:
            checks.append(f"let _ = [v, {self.literal(self.name(id), shape)}];")
        return " ".join(checks)

    def match(self, id, variants):
        """Has no wildcard unless the enum says that it may grow."""
        arms = [self.variant(id, variant) for variant in variants if not is_hidden(variant)]
        is_open = len(arms) < len(variants) or "non_exhaustive" in self.items[id]["attrs"]
        return f"match v {{ {' '.join(arms + ['_ => {}'] * is_open)} }}"

    def constants(self, impl, members):
        """The associated constants that have the type of their owner."""
        owner = self.type(impl["for"])
        return f"fn f() {{ type T = {owner}; let _: &[T] = &[{', '.join('T::' + member['name'] for member in members)}]; }}"

    def data_type(self, id):
        item = self.items[id]
        what, inner = kind(item)
        # A program only names these, and uses their traits.
        is_opaque = self.name(id) in NEEDED
        if what == "enum":
            yield lambda: self.on_value(id, lambda: self.match(id, [self.items[one] for one in inner["variants"]]))
        elif any(self.fields(inner["kind"])) and not is_opaque:
            yield lambda: self.on_value(id, lambda: self.fields_and_literal(id, inner["kind"]))
        constants = []
        for impl, member in [] if is_opaque else self.members(item):
            type = member["inner"].get("assoc_const", {}).get("type")
            if type in ({"generic": "Self"}, impl["for"]) and not inner["generics"]["params"]:
                constants.append(member)
            else:
                yield lambda: self.member(impl, member)
        if constants:
            yield lambda: self.constants(impl, constants)
        if not any("type" in parameter["kind"] for parameter in inner["generics"]["params"]):
            wanted = DERIVED | {"Send", "Sync"}
            traits = [impl["trait"] for impl in self.impls(item) if impl["trait"] and not impl["is_negative"]]
            traits = [t for t in traits if t["path"].split("::")[-1] in wanted or t["id"] in self.paths]
            traits = sorted({self.name(t["id"]) for t in traits if not t["args"]})
            if traits:
                yield lambda: self.on_value(id, lambda: f"fn is(_: impl {' + '.join(traits)}) {{}} is(v);")

    def required(self, name, member):
        what, inner = kind(member)
        if what == "assoc_type":
            lifetimes, _, predicates = self.generics(inner["generics"])
            own = member["name"] + angled(lifetimes)
            return f"type {own} = <T as {name}>::{own}{' where ' * bool(predicates)}{', '.join(predicates)};"
        if what == "assoc_const":
            return f"const {member['name']}: {self.type(inner['type'])} = <T as {name}>::{member['name']};"
        lifetimes, others, predicates = self.generics(inner["generics"])
        inputs = [f"{'self' if a == 'self' else '_'}: {self.type(type)}" for a, type in inner["sig"]["inputs"]]
        returned = f" -> {self.type(inner['sig']['output'])}" if inner["sig"]["output"] else ""
        body = "std::iter::empty()" if returned.startswith(" -> impl std::iter::Iterator") else "any()"
        signature = f"fn {member['name']}{angled(lifetimes + others)}({', '.join(inputs)}){returned}"
        return f"{signature}{' where ' * bool(predicates)}{', '.join(predicates)} {{ {body} }}"

    def trait(self, id):
        inner = self.items[id]["inner"]["trait"]
        lifetimes, others, _ = self.generics(inner["generics"])
        name = self.name(id) + angled(lifetimes + self.names(others))
        members = [self.items[member] for member in inner["items"]]

        def implementation():
            required = [m for m in members if not any(kind(m)[1].get(key) for key in ("has_body", "value"))]
            body = " ".join(self.required(name, member) for member in required)
            where = f" where Self: {self.bounds(inner['bounds'])}" if inner["bounds"] else ""
            parameters = angled(lifetimes + others + [f"T: {name}"])
            return (
                f"struct Own<T>(T); {'unsafe ' * inner['is_unsafe']}impl{parameters} {name} for Own<T>{where} {{ {body} }}"
            )

        def method(member):
            self.self_type = "This"
            callee = f"<This as {name}>::{member['name']}"
            return self.call(callee, kind(member)[1], inner["generics"], [f"This: {name}"])

        # A trait with a blanket implementation is implemented through its supertraits.
        impls = [self.items[one]["inner"]["impl"] for one in inner["implementations"] if one in self.items]
        if not any("generic" in impl["for"] for impl in impls):
            yield implementation
        for member in members:
            if "function" in member["inner"] and not is_hidden(member):
                yield lambda: method(member)

    def checks(self, id):
        what, inner = kind(self.items[id]) if id in self.items and self.items[id]["crate_id"] == 0 else (None, None)
        if what in ("struct", "enum"):
            yield from self.data_type(id)
        elif what == "trait":
            yield from self.trait(id)
        elif what == "function":
            yield lambda: self.call(self.name(id), inner)
        elif what == "constant":
            yield lambda: f"const C: {self.type(inner['type'])} = {self.name(id)};"

    def lines(self):
        modules = collections.defaultdict(set)
        for paths in self.paths.values():
            for path in paths:
                module, _, name = path.rpartition("::")
                modules[module].add(name)
        for module, names in sorted(modules.items()):
            yield f"const _: () = {{ use {module}::{{{', '.join(sorted(names))}}}; }};"
        for id in sorted(self.paths, key=self.public_name):
            checks = []
            for check in self.checks(id):
                self.self_type = self.elided = None
                try:
                    checks.append(f"{{ {check()} }}")
                except Unnameable:
                    print(f"left out one check of {self.name(id)}: a type has no documented path", file=sys.stderr)
            if checks:
                yield f"const _: () = {{ {' '.join(checks)} }};"


def main():
    gc.disable()  # it would scan the millions of loaded objects again and again
    api = Api(sys.argv[1])
    if missing := NEEDED.difference(*api.paths.values()):
        sys.exit(f"these paths were not found: {', '.join(sorted(missing))}")
    print("// Written by api/generate.py. Never edit this file: if it does not compile, restore the API.")
    print("\n".join(api.lines()))


if __name__ == "__main__":
    main()
