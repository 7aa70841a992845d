//! Every link in the manual resolves, including its anchor, and every page can be reached from the README.
//! Every shipped alert has a runbook, and the manual describes only the current release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};

use super::source::{files, root};

/// Markdown text by path from the package root.
type Pages = BTreeMap<PathBuf, String>;

const RUNBOOKS: &str = "docs/how-to/respond-to-alerts.md";
/// That page in the built site, where Prometheus serves it.
const RUNBOOKS_URL: &str = "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html";

/// The pages that may name a release or a feature level. That on performance says which release was measured.
const PAGES_WITH_HISTORY: [&str; 4] = [
    "docs/how-to/upgrade.md",
    "docs/internals",
    "docs/reference/compatibility.md",
    "docs/reference/performance.md",
];

#[test]
fn links_and_anchors_resolve() {
    let broken = broken_links(&manual(), |path| root().join(path).exists());
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_page_is_reachable_from_the_readme() {
    let pages = manual();
    let orphans = orphans(&pages);
    assert!(orphans.is_empty(), "no link leads to {orphans:?}");
}

#[test]
fn missing_files_missing_anchors_and_orphans_are_found() {
    let readme = "# Top\n[a](docs/a.md#the-foo_bar-key) [b](docs/a.md#gone) `[c](code)` [d](https://e)\n\
                  [f](#top) [`g`](missing.md)\n```\n[h](fenced)\n```\n";
    let a = "## The `foo_bar` key!\n```sh\n# gone\n```\n## Top\n## Top\n[up](../README.md) [second](#top-1)\n";
    let pages = [("README.md", readme), ("docs/a.md", a), ("docs/b.md", "[a](a.md)")];
    let pages: Pages = pages.map(|(path, text)| (path.into(), text.into())).into();
    assert_eq!(
        broken_links(&pages, |_| false),
        ["README.md:2: docs/a.md#gone", "README.md:3: missing.md"]
    );
    assert_eq!(orphans(&pages), [Path::new("docs/b.md")]);
}

#[test]
fn every_listed_behaviour_has_its_test() {
    let tests = super::source::sources(&["src", "tests"]);
    let rows = include_str!("../../docs/internals/testing.md")
        .lines()
        .skip_while(|line| !line.starts_with("| System | Behaviour |"))
        .take_while(|line| line.starts_with('|'));
    let rows: Vec<_> = rows.skip(2).collect();
    assert!(!rows.is_empty(), "the table of behaviours is missing");
    for row in rows {
        let function = format!("fn {}()", row.split('`').nth(1).unwrap());
        assert!(tests.iter().any(|source| source.text.contains(&function)), "{row}");
    }
}

#[test]
fn every_alert_links_to_its_runbook() {
    let read = |path| fs::read_to_string(root().join(path)).unwrap();
    let (rules, page) = (read("tools/deploy/alerts.yml"), read(RUNBOOKS));
    let mut alerts = BTreeSet::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let link = format!("runbook: \"{RUNBOOKS_URL}#{}\"", name.to_lowercase());
        assert!(rule.contains(&link), "{name} lacks the annotation {link}");
        alerts.insert(name);
    }
    let sections: BTreeSet<_> =
        prose(&page).filter_map(|(_, line)| line.strip_prefix("### ")).collect();
    assert_eq!(sections, alerts, "{RUNBOOKS} needs one section for each alert");
}

#[test]
fn manual_describes_only_the_current_release() {
    let mut found = Vec::new();
    for (page, text) in manual() {
        let is_at_the_top = page.components().count() == 1;
        if !is_at_the_top && !PAGES_WITH_HISTORY.iter().any(|exempt| page.starts_with(exempt)) {
            found.extend(
                lines_with_history(&text).iter().map(|line| format!("{}:{line}", page.display())),
            );
        }
    }
    assert!(
        found.is_empty(),
        "these lines name a release or a feature level; move the fact to docs/reference/compatibility.md:\n{}",
        found.join("\n")
    );
}

#[test]
fn releases_and_levels_are_found_only_in_prose() {
    let page = "Before 0.1.4.\nFrom [level\n7](a.md)\n10.0.1.5, `a 0.1.6`, 0.1 s, a level of 3\n```\nlevel 8\n```\n";
    assert_eq!(lines_with_history(page), [1, 3]);
}

/// The numbers of the lines that name a release or a feature level outside code.
fn lines_with_history(text: &str) -> Vec<usize> {
    let is_number = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    let mut found = Vec::new();
    let mut follows_level = false;
    for (number, line) in prose(text) {
        for word in line.split('`').step_by(2).flat_map(str::split_whitespace) {
            let word = word.trim_start_matches(['[', '(', '*']);
            if word.strip_prefix("0.1.").is_some_and(is_number)
                || (follows_level && is_number(word))
            {
                found.push(number);
            }
            follows_level = matches!(word, "level" | "Level" | "levels");
        }
    }
    found
}

fn manual() -> Pages {
    let mut paths = ["docs", "src", "tools/examples"].map(|folder| files(folder, "md")).concat();
    let top = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().path());
    paths.extend(top.filter(|path| path.extension().is_some_and(|extension| extension == "md")));
    let read = |path: PathBuf| {
        (path.strip_prefix(root()).unwrap().to_owned(), fs::read_to_string(&path).unwrap())
    };
    paths.into_iter().map(read).collect()
}

/// Links that lead nowhere, as `page:line: link`. `exists` decides for targets that are not pages.
fn broken_links(pages: &Pages, exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut broken = Vec::new();
    for (page, text) in pages {
        for (line, link) in links(text) {
            let (path, anchor) = resolve(page, &link);
            let resolves = match pages.get(&path) {
                Some(target) => anchor.is_none_or(|anchor| anchors(target).contains(anchor)),
                None => exists(&path),
            };
            if !resolves {
                broken.push(format!("{}:{line}: {link}", page.display()));
            }
        }
    }
    broken
}

fn orphans(pages: &Pages) -> Vec<&Path> {
    let mut unseen: BTreeSet<_> = pages.keys().map(PathBuf::as_path).collect();
    let mut queue = vec![PathBuf::from("README.md")];
    while let Some(page) = queue.pop() {
        if unseen.remove(page.as_path()) {
            queue.extend(links(&pages[&page]).iter().map(|(_, link)| resolve(&page, link).0));
        }
    }
    unseen.into_iter().collect()
}

/// The file and the anchor that a link on `page` names.
fn resolve<'a>(page: &Path, link: &'a str) -> (PathBuf, Option<&'a str>) {
    let (file, anchor) = link.split_once('#').map_or((link, None), |(file, at)| (file, Some(at)));
    let mut path = page.to_owned();
    if !file.is_empty() {
        path.pop();
    }
    for part in Path::new(file).components().filter(|part| *part != Component::CurDir) {
        if part != Component::ParentDir || !path.pop() {
            path.push(part);
        }
    }
    (path, anchor)
}

/// The lines outside fenced code blocks, numbered from 1.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        fenced ^= line.trim_start().starts_with("```");
        !fenced
    })
}

/// The targets of relative links, with their line numbers.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (number, line) in prose(text) {
        let without_code: String = line.split('`').step_by(2).collect();
        let targets = without_code.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let relative = targets.filter(|target| !target.contains("://"));
        found.extend(relative.map(|target| (number, target.to_owned())));
    }
    found
}

/// The anchors that GitHub derives from the headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (_, heading) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let mut slug = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !found.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    found
}
