//! Variables that a host may still have from Delta Control. What they ask for has another place here, so a node that finds one
//! says where that is, and does not go on as if nothing had been said.

/// This node is never to lead. Both spellings mean the same.
const ALWAYS: [&str; 2] = ["DELTACONTROL_ALWAYS_SLAVE", "DELTACONTROL_ALWAYS_FOLLOWER"];
/// Its log is to take the place of the others'.
const OVERWRITE: [&str; 2] =
    ["DELTACONTROL_SLAVE_STARTUPOVERWRITE", "DELTACONTROL_FOLLOWER_STARTUPOVERWRITE"];

/// What one of them wants and this node does not do: why it does not start. `observes`: its configuration says that it never
/// leads.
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
                "is YES, and the member list says that this node may lead: set `observer` there, or use `quorate member demote`"
            }
            "YES" => {
                "is YES, and no start overwrites what others have: `quorate recover --overwrite` does, once, and says first what is lost"
            }
            _ => "takes YES or NO",
        };
        Some(format!("{name} {why}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(name: &str, value: &str, observes: bool) -> Option<String> {
        contradiction(|asked| (asked == name).then(|| value.to_owned()), observes)
    }

    #[test]
    fn both_spellings_are_heard_and_take_yes_or_no() {
        assert_eq!(contradiction(|_| None, false), None);
        for name in ALWAYS {
            let why = told(name, "YES", false).expect("it may lead");
            assert!(why.starts_with(name) && why.contains("`observer`"), "{why}");
            assert_eq!(told(name, "YES", true), None, "as it is");
        }
        for name in OVERWRITE {
            let why = told(name, "YES", true).expect("it never does");
            assert!(why.starts_with(name) && why.contains("recover --overwrite"), "{why}");
        }
        for name in ALWAYS.into_iter().chain(OVERWRITE) {
            assert_eq!(told(name, "NO", false), None);
            assert_eq!(told(name, "yes", true), Some(format!("{name} takes YES or NO")));
        }
    }
}
