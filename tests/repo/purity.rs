//! Decision code touches no host, and `unsafe` stays in `io` and the bindings.
//!
//! The tests read the sources. Each rule is also tried on a snippet that breaks it, so that none of them passes for want of
//! looking.

use super::imports::{flatten, module_of};
use super::source::{Source, line_of, sources};

/// The crates and files that may use the operating system.
const HOST: &[&str] = &[
    "src/engine/base/system_time.rs",
    "src/engine/base/text/",
    "src/admin/",
    "src/cli/",
    "src/edge/",
    "src/fix-gateway/",
    "src/sdk/",
    "src/io/",
    "src/engine/machine/fix/file.rs",
    "src/engine/machine/testing/",
    "src/main.rs",
    "src/monitoring/",
    "src/runtime/",
    "src/sim/command.rs",
    "src/sim/waits/table.rs",
    "src/testing/",
];

/// What only the host's side may name: paths as they stand in code.
const HOST_ONLY: &[&str] = &[
    "std::fs",
    "std::env",
    "std::process",
    "std::thread",
    "std::time",
    "std::os",
    "std::net::UdpSocket",
    "std::net::TcpStream",
    "std::net::TcpListener",
    "std::io::stdin",
    "std::io::stdout",
    "std::io::stderr",
    "Instant::now",
    "SystemTime",
    "thread::spawn",
    "thread::sleep",
    "RandomState",
    "println!",
    "eprintln!",
    "clap::",
    "mio::Poll",
    "serde::",
    "serde_json::",
];

/// Collections whose order differs from run to run: no decision may depend on it.
const UNORDERED: &[&str] = &["HashMap", "HashSet"];

#[test]
fn decisions_touch_no_host() {
    let found: Vec<_> = sources(&["src"]).iter().flat_map(host_uses).collect();
    assert!(found.is_empty(), "the host outside io and runtime:\n{}", found.join("\n"));
}

#[test]
fn unsafe_is_only_in_io_and_the_bindings() {
    // Tests may: one enters a network of its own, one counts what the allocator is asked for.
    let all = sources(&["src", "tools", "benches"]);
    let found: Vec<_> = all.iter().flat_map(unsafe_uses).collect();
    assert!(found.is_empty(), "unsafe outside src/io and the bindings:\n{}", found.join("\n"));
}

#[test]
fn each_rule_finds_what_breaks_it() {
    let journal = |text: &str| Source::of("src/engine/journal/writer.rs", text);
    let host = |text: &str| !host_uses(&journal(text)).is_empty();
    assert!(!host("use std::io::{self, Read};\nuse core::net::SocketAddr;"));
    assert!(host("use std::fs;"));
    assert!(host("use std::{collections::BTreeMap, fs::File};"));
    assert!(host("fn f() {\n std::time::Instant::now();\n}"));
    assert!(host("use std::collections::HashMap;"));
    assert!(host("use std::net::{SocketAddr, UdpSocket};"));
    assert!(!host("#[cfg(test)]\nmod tests { use std::thread; }"));
    let io = Source::of("src/io/udp.rs", "use std::net::UdpSocket;");
    assert_eq!(host_uses(&io).len(), 0);

    assert_eq!(unsafe_uses(&journal("fn f() { unsafe { g() } }")).len(), 1);
    assert_eq!(unsafe_uses(&journal("// unsafe\nlet unsafe_code = \"unsafe\";")).len(), 0);
    assert_eq!(unsafe_uses(&Source::of("src/io/map.rs", "unsafe { g() }")).len(), 0);
}

fn host_uses(source: &Source) -> Vec<String> {
    if HOST.iter().any(|path| source.path.starts_with(path)) {
        return Vec::new();
    }
    let own = module_of(source).into_iter().take(2).collect::<Vec<_>>().join("::");
    let code = flat_imports(&source.code_without_tests());
    let mut found = Vec::new();
    // The typed layer encodes with serde, and its hash map never exposes its order.
    let exempt = |word: &str| {
        matches!((&*own, word), ("machine::typed" | "machine::fix", "serde::") | ("machine::typed", "serde_json::" | "HashMap"))
            || (source.path == "src/engine/machine/typed/key_hasher.rs" && word == "RandomState")
            || (source.path.ends_with("/serde_form.rs") && word == "serde::")
            // Events declare their fields beside their texts. `cargo pure` builds without the fields.
            || (source.path.starts_with("src/engine/control/event/") && word == "serde_json::")
    };
    for word in HOST_ONLY.iter().chain(UNORDERED).filter(|word| !exempt(word)) {
        for (at, _) in code.match_indices(word) {
            let starts = !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
            let ends = word.ends_with([':', '!'])
                || !code[at + word.len()..].starts_with(|c: char| c.is_alphanumeric() || c == '_');
            if starts && ends {
                let line = line_of(&code, at);
                found.push(format!("{}:{line}: {own} names {word}", source.path));
            }
        }
    }
    found
}

/// Writes each `use std::{a, b::{c, d}};` as `std::a std::b::c std::b::d` on its first line.
fn flat_imports(code: &str) -> String {
    let mut out = code.to_owned();
    let found: Vec<_> = code.match_indices("use std::").collect();
    for (at, _) in found.into_iter().rev() {
        let Some(end) = code[at..].find(';').map(|end| at + end) else { continue };
        let tree = &code[at + "use ".len()..end];
        let lines = "\n".repeat(tree.matches('\n').count());
        let flat = flatten("", tree.trim()).join(" ");
        out.replace_range(at..=end, &format!("{flat}{lines}"));
    }
    out
}

fn unsafe_uses(source: &Source) -> Vec<String> {
    let allowed = ["src/io/", "tools/clients/src/", "tools/clients/java/native/src/"];
    if allowed.iter().any(|folder| source.path.starts_with(folder)) {
        return Vec::new();
    }
    let code = &source.code;
    let word = |c: char| c.is_alphanumeric() || c == '_';
    let whole =
        |at: &usize| !code[..*at].ends_with(word) && !code[at + "unsafe".len()..].starts_with(word);
    let at = code.match_indices("unsafe").map(|(at, _)| at).filter(whole);
    at.map(|at| format!("{}:{}: unsafe", source.path, line_of(code, at))).collect()
}
