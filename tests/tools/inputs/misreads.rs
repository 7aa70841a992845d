//! Inputs that could pass for something else: each is read as it was meant, or refused.

use std::path::Path;

use quorate::runtime::config::read_member_list;

use super::{ended, run};
use crate::group::{Folder, Group, SMALL, quorate};

#[test]
fn a_commented_header_orders_the_columns() {
    let group = Group::start(1, "book", SMALL);
    let text = "\
# time, price and size are as recorded
# time,type,id,price,size,direction
36000.1,1,1,250000,40,1
# time type id size price direction
36000.2,1,2,50,260000,-1
";
    assert_eq!(run(&group, &["send"], text), (0, "rests 40\nrests 50\n".into(), String::new()));
    let (code, _, error) = run(&group, &["send"], "# time,type,id,price,size\n1,1,3,9,9,1\n");
    assert!(code == 2 && error.contains("no `direction` column"), "{error}");
}

#[test]
fn error_values_and_mistyped_verbs_are_not_skipped() {
    let group = Group::found(1, "book", SMALL);
    let check = |line| run(&group, &["send", "--dry-run"], format!("{line}\ndelete id 1\n"));
    for line in ["#WERT!", "#BEZUG!", "#YOK;1;2;3;4;1", "#ABC,1,2,3,4,1", "cancle 7", "Delte 7"] {
        let (code, _, error) = check(line);
        assert!(code == 2 && error.contains("line 1, "), "{line}: {error}");
    }
    for line in ["#TODO!", "#36000.1,1,2,3,4,1", "#SEED,12,5,10,7", "Feed export", "Orders 2026"] {
        assert_eq!(check(line).0, 0, "{line}");
    }
}

#[test]
fn init_expands_a_tilde_in_its_directory() {
    let folder = Folder::new();
    let mut init = quorate();
    init.args(["init", "--nodes", "1", "--no-keys", "--dir=~/group"]).current_dir(folder.path());
    let (code, _, error) = ended(&init.env("HOME", folder.path().join("home")).output().unwrap());
    assert_eq!(code, 0, "{error}");
    assert!(folder.path().join("home/group").is_dir() && !folder.path().join("~").exists());
}

#[test]
fn a_column_that_gives_the_roles_is_not_reported_as_ignored() {
    let (text, mut notes) = ("host,port,kind of member,rack\na,1,,r\nb,1,observer,r\n", Vec::new());
    let list = read_member_list(Path::new("list"), text, |_, note| notes.push(note));
    assert!(list.unwrap().members[1].observer);
    let roles = "reading the roles from the column \"kind of member\"";
    assert_eq!(notes, [roles, "ignoring the column \"rack\""]);
}
