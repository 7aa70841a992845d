//! Environment variables left over from Delta Control. A node refuses to start if it would ignore
//! one, and names the replacement.

/// Two spellings of "this node never becomes leader".
const ALWAYS: [&str; 2] = ["DELTACONTROL_ALWAYS_SLAVE", "DELTACONTROL_ALWAYS_FOLLOWER"];
/// Two spellings of "this node's log replaces the other logs".
const OVERWRITE: [&str; 2] =
    ["DELTACONTROL_SLAVE_STARTUPOVERWRITE", "DELTACONTROL_FOLLOWER_STARTUPOVERWRITE"];

/// The reason not to start, if a variable asks for something that the node would not do.
/// `observes` is whether the configuration already keeps the node from leading.
pub(crate) fn contradiction(
    variable: impl Fn(&str) -> Option<String>,
    observes: bool,
) -> Option<String> {
    ALWAYS.into_iter().chain(OVERWRITE).find_map(|name| {
        let why = match variable(name)?.as_str() {
            "" | "NO" => return None,
            "YES" if ALWAYS.contains(&name) => {
                if observes {
                    return None;
                }
                "is YES, but the member list lets this node become leader; set `observer` in the list, or run `quorate member demote`"
            }
            "YES" => {
                "is YES, but starting a node never overwrites other logs; unset the variable and run `quorate recover --overwrite` once"
            }
            _ => "must be YES or NO",
        };
        Some(format!("{name} {why}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(name: &str, value: &str, observes: bool) -> Option<String> {
        contradiction(|asked| (asked == name).then(|| value.to_owned()), observes)
    }

    #[test]
    fn both_spellings_are_checked() {
        assert_eq!(contradiction(|_| None, false), None);
        for name in ALWAYS {
            let why = refusal(name, "YES", false).expect("it may lead");
            assert!(why.starts_with(name) && why.contains("`observer`"), "{why}");
            assert_eq!(refusal(name, "YES", true), None, "as it is");
        }
        for name in OVERWRITE {
            let why = refusal(name, "YES", true).expect("it never does");
            assert!(why.starts_with(name) && why.contains("recover --overwrite"), "{why}");
        }
        for name in ALWAYS.into_iter().chain(OVERWRITE) {
            assert_eq!(refusal(name, "NO", false), None);
            assert_eq!(refusal(name, "yes", true), Some(format!("{name} must be YES or NO")));
        }
    }
}
