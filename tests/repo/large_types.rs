//! Six types are too large to read as a whole, so they must not grow. New behaviour goes into a type
//! that owns its fields.

use super::source::sources;

/// Each type, the folder of its `impl` blocks, and its number of methods. Only ever lower a number.
const LARGE_TYPES: [(&str, &str, usize); 6] = [
    ("Core", "src/engine/replica", 220),
    ("Election", "src/engine/control/election", 191),
    ("Turn", "src/engine/machine/fix", 140),
    ("Controller", "src/engine/control/controller", 97),
    ("State", "src/engine/machine/session", 116),
    ("World", "src/sim", 195),
];

/// The edge simulator has a `World` of its own.
const NAMESAKE_FOLDER: &str = "src/sim/campaigns/edges/";

/// Counts the functions of the type's inherent `impl` blocks, in formatted code.
fn methods(code: &str, name: &str) -> usize {
    let mut is_inside = false;
    let mut count = 0;
    for line in code.lines() {
        if line.starts_with("impl") {
            let mut words = line.split([' ', '<']);
            is_inside = words.any(|word| word == name) && !line.contains(" for ");
        } else if line.starts_with('}') {
            is_inside = false;
        } else if let Some(item) = line.strip_prefix("    ").filter(|it| !it.starts_with(' ')) {
            count += usize::from(is_inside && item.split(' ').any(|word| word == "fn"));
        }
    }
    count
}

#[test]
fn only_the_types_own_methods_are_counted() {
    let code = "impl<S> Core<S> {\n    pub const fn a() {\n        fn inner() {}\n    }\n    fn b() {}\n}\n\
                impl Drop for Core {\n    fn drop() {}\n}\nimpl CoreLink {\n    fn c() {}\n}\n";
    assert_eq!(methods(code, "Core"), 2);
}

#[test]
fn large_types_do_not_grow() {
    let counted = LARGE_TYPES.map(|(name, folder, _)| {
        let files = sources(&[folder]);
        let files = files.iter().filter(|file| !file.path.starts_with(NAMESAKE_FOLDER));
        (name, folder, files.map(|file| methods(&file.code_without_tests(), name)).sum())
    });
    assert_eq!(counted, LARGE_TYPES, "lower a number that has fallen, and move new methods out");
}
