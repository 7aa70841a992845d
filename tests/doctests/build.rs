//! Copies each doc comment that has a code block from the inner crates to an empty module, whose
//! name gives the comment's file and line. It does the same with the Markdown files that the comments include.

use std::fmt::Write;
use std::path::Path;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let sources = Path::new("../../src");
    println!("cargo::rerun-if-changed={}", sources.display());
    let mut modules = String::new();
    // In its own archive, this package has no sources beside it.
    for entry in fs::read_dir(sources).into_iter().flatten() {
        let entry = entry?;
        if holds_crates(&entry.path()) {
            copy_comments(&entry.path(), &entry.file_name().to_string_lossy(), &mut modules)?;
        }
    }
    if modules.is_empty() {
        modules.push_str("compile_error!(\"no examples were found\");");
    }
    let output = env::var_os("OUT_DIR").expect("Cargo sets it for build scripts");
    fs::write(Path::new(&output).join("examples.rs"), modules)
}

/// The other entries of `src` belong to the package `quorate`, which runs its own examples.
fn holds_crates(path: &Path) -> bool {
    let mut children = fs::read_dir(path).into_iter().flatten().flatten();
    path.join("Cargo.toml").exists() || children.any(|child| holds_crates(&child.path()))
}

fn copy_comments(path: &Path, name: &str, modules: &mut String) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = format!("{name}_{}", entry.file_name().to_string_lossy());
            copy_comments(&entry.path(), &name, modules)?;
        }
    } else if let Some(name) = name.strip_suffix(".md") {
        let text = fs::read_to_string(path)?;
        let _ = writeln!(modules, "#[doc = {text:?}] mod {} {{}}", name.replace('-', "_"));
    } else if let Some(name) = name.strip_suffix(".rs") {
        let name = name.replace('-', "_");
        let text = fs::read_to_string(path)?;
        let lines: Vec<_> = (1..).zip(text.lines().map(doc_line)).collect();
        for comment in lines.split(|(_, line)| line.is_none()) {
            let text: Vec<_> = comment.iter().filter_map(|(_, line)| *line).collect();
            if text.iter().any(|line| line.starts_with("```")) {
                let (line, text) = (comment[0].0, text.join("\n"));
                let _ = writeln!(modules, "#[doc = {text:?}] mod {name}_line_{line} {{}}");
            }
        }
    }
    Ok(())
}

fn doc_line(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let text = line.strip_prefix("///").or_else(|| line.strip_prefix("//!"))?;
    Some(text.strip_prefix(' ').unwrap_or(text))
}
