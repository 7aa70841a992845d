//! Any text as a configuration file, as a member list, and as the value of every key: settings, or errors that say where.

#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use quorate_sdk::config::{ConfigBuilder, KEYS, MemberList, read_member_list, settings_toml};

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = core::str::from_utf8(bytes) else { return };
    let path = Path::new("/fuzz/node.toml");
    match ConfigBuilder::new().text(path, text).check() {
        // What is shown is a configuration with the same effect.
        Ok(settings) => {
            let again = ConfigBuilder::new().text(path, &settings_toml(&settings)).check();
            assert_eq!(again.as_deref(), Ok(&*settings));
        }
        Err(errors) => {
            assert!(!errors.0.is_empty());
            for error in &errors.0 {
                assert!(error.to_string().starts_with("/fuzz/node.toml"), "{error}");
            }
        }
    }
    // Building a CSV parser takes longer than all the rest, so TOML is not tried as a list.
    if !text.contains('=')
        && let Ok(MemberList { members, .. }) = read_member_list(path, text, |_, _| {})
    {
        assert!(!members.is_empty() && members.iter().all(|member| member.port < u16::MAX));
    }
    // The first byte chooses the key, the rest is its value.
    if let Some((index, value)) = text.char_indices().nth(1).map(|(at, _)| text.split_at(at)) {
        let key = &KEYS[index.bytes().map(usize::from).sum::<usize>() % KEYS.len()];
        let _ = ConfigBuilder::new().set(&key.name.replace('*', "0"), value).check();
    }
});
