//! `fix-gateway check` and `fix-gateway convert`.

use std::fs;
use std::process::Output;

use super::firm::{Firm, ROUTER};
use crate::group::{Folder, err, out};

const HEAD: &str = "client = 'client.toml'\ncomp_id = 'US'\ndictionary = 'fix.xml'\n";
const PARTY: &str = "[[counterparty]]\ncomp_id = 'THEM'\ncredential = 'venue.credential'\n";

fn check(firm: &Firm, text: &str) -> Output {
    let file = firm.group.path().join("checked.toml");
    super::write_private(&file, text).unwrap();
    ROUTER.command().args(["fix-gateway", "check", "--config"]).arg(file).output().unwrap()
}

fn convert(settings: &str) -> Output {
    let folder = Folder::new();
    let file = folder.write("quickfix.cfg", settings);
    ROUTER.command().args(["fix-gateway", "convert"]).arg(file).output().unwrap()
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{text} lacks {part}");
    }
}

#[test]
fn check_shows_defaults_warnings_and_mistakes_without_a_cluster() {
    let mut firm = Firm::open(1, &[], "");
    firm.group.stop(0);
    let defaults = "[defaults]\ntime_zone = 'Asia/Tokyo'\nopen = ['9:30-4:00']\n\
                    daily_reset = '17:00 EST'\nthrottle_rate = 5\n";
    let checked = check(&firm, &format!("{HEAD}{defaults}{PARTY}"));
    assert!(checked.status.success(), "{}", err(&checked));
    assert_contains(
        &out(&checked),
        &["THEM: identity venue", "5 orders a", "04:00:00 JST", "07:00:00 JST"],
    );
    assert_contains(
        &err(&checked),
        &["warning: counterparty THEM", "write 16:00", "America/New_York"],
    );
    fs::copy(firm.group.path().join("checked.toml"), firm.group.path().join("fix.toml")).unwrap();
    let mut gateway = ROUTER.command();
    gateway.args(["fix-gateway", "--config"]).arg(firm.group.path().join("fix.toml"));
    assert_contains(&err(&gateway.output().unwrap()), &["THEM", "--listen"]);

    let own = "open = ['08:00-09:00']\nweekly_reset = 'Sat 12:00'\nconnect = 'venue.example:9'\nplaintext = true\n";
    let checked = check(&firm, &format!("{HEAD}{defaults}{PARTY}{own}"));
    assert_contains(
        &out(&checked),
        &["09:00:00 JST", "next reset Sat", "dialled at venue.example:9"],
    );
    assert!(!out(&checked).contains("throttled") && err(&checked).is_empty(), "{checked:?}");
    let holidays = format!("{HEAD}[defaults]\nclosed = ['Mon-Fri']\n{PARTY}closed = ['Sat,Sun']\n");
    assert_contains(&out(&check(&firm, &holidays)), &["closed for the next"]);
    assert_contains(&out(&check(&firm, &(holidays + "ignore_defaults = true"))), &["  open "]);

    for (keys, problem) in [
        ("[defaults]\nopen = ['8-17']", "defaults: open has"),
        ("[defaults]\npassword = 'a'", "unknown field `password`"),
        ("connect = 'venue.example'", "expected a host and a port"),
        ("connect = []", "connect is empty"),
        ("connect = 'a:1'\ncancel_types = ['35=U4']", "is not a MsgType"),
        ("connect = 'a:1'\ncancel_types = ['U4', 'D']", "must not pass a suspension"),
        ("heartbeat_s = 5", "heartbeat_s needs connect"),
        ("connect = 'a:1'\nno_password = true", "no_password is for a counterparty that connects"),
        ("connect = 'a:1'\nserver_name = 'a'", "needs tls = true"),
        ("connect = 'a:1'\ntls = true\nserver_authority = 'none.pem'", "none.pem"),
        ("connect = 'a:1'\norder_age_max_ms = 0", "order_age_max_ms is 0"),
        ("connect = 'a:1'\nlogon_fields = { 34 = '7' }", "cannot set tag 34"),
        ("connect = 'a:1'\npassword = \"24680\\u0001\"", "the value of tag 554"),
        ("connect = 'a:1'\npassword = 24680", "line 8: invalid type, expected a string"),
        ("connect = 'a:1'\nlogon_fields = '554=24680'", "line 8: invalid type, expected a map"),
    ] {
        let checked = check(&firm, &format!("{HEAD}{PARTY}{keys}"));
        assert_eq!(checked.status.code(), Some(1), "{keys}");
        assert_contains(&err(&checked), &[problem]);
        assert!(!err(&checked).contains("24680"), "{}", err(&checked));
    }

    let converted = convert(
        "[DEFAULT]\nSenderCompID=US\nBeginString=FIX.4.4\nDataDictionary=fix.xml\nFileStorePath=s\n\
         # Ours\n[SESSION]\nConnectionType=initiator\nTargetCompID=Venue\nSenderSubID=DESK\n\
         SocketConnectHost=a.example\nSocketConnectPort=1\nSocketConnectHost1=b.example\n\
         SocketConnectPort1=2\nHeartBtInt=20\nLogonTag=554=se\"cret\nLogonTag1=9001=Y\nResetOnLogon=Y\n\
         StartDay=su\nStartTime=17:00:00 America/New_York\nEndDay=Friday\nEndTime=16:30:00\nMaxLatency=5\n",
    );
    let file = out(&converted);
    let party = file.parse::<toml::Table>().expect(&file)["counterparty"][0].clone();
    let expected = toml::toml! {
        comp_id = "Venue"
        credential = "venue.credential"
        version = "FIX.4.4"
        time_zone = "America/New_York"
        open = ["Sun 17:00:00-Fri 16:30:00"]
        weekly_reset = "Fri 16:30:00"
        reset_on_logon = true
        connect = ["a.example:1", "b.example:2"]
        heartbeat_s = 20
        password = "se\"cret"
        logon_fields = { "9001" = "Y" }
        header_fields = { "50" = "DESK" }
    };
    assert_eq!(party, toml::Value::Table(expected));
    assert_contains(&err(&converted), &["MaxLatency has no counterpart"]);
    assert!(!err(&converted).contains("FileStorePath") && !err(&converted).contains("cret"));
    assert_contains(&err(&converted), &["needs `plaintext = true`"]);
    let file = file.replace("[[counterparty]]", "[[counterparty]]\nplaintext = true");
    assert_contains(&out(&check(&firm, &file)), &["dialled at a.example:1 or b.example:2"]);
}

#[test]
fn conversion_takes_acceptors_and_names_what_it_cannot_convert() {
    let start = "[DEFAULT]\nConnectionType=acceptor\nSocketAcceptPort=9878\nSenderCompID=US\n\
                 StartTime=08:00:00\nEndTime=17:00:00\n[SESSION]\nTargetCompID=A\n";
    let second =
        "[SESSION]\nTargetCompID=B\nBeginString=FIXT.1.1\nDefaultApplVerID=9\nNonStopSession=Y\n";
    let converted = convert(&format!("{start}BeginString=FIX.4.2\nWeekdays=Mo,Tue\n{second}"));
    assert_contains(
        &out(&converted),
        &["\"FIX42.xml\"", "[\"Mon,Tue 08:00:00-17:00:00\"]", "\"FIX.5.0SP2\"", "\"FIXT11.xml\""],
    );
    assert_eq!(out(&converted).matches("daily_reset = \"17:00:00\"").count(), 1);
    assert_contains(&err(&converted), &["--listen 0.0.0.0:9878", "no_password"]);
    for (settings, problem) in [
        (format!("{start}BeginString=FIX.4.0"), "line 7 has BeginString="),
        (start.to_owned(), "lacks BeginString"),
        (format!("{start}BeginString=FIX.4.4\n{second}SenderCompID=X"), "one CompID"),
        (format!("{start}24680"), "line 9: expected"),
        (String::new(), "no [SESSION]"),
    ] {
        let converted = convert(&settings);
        assert_eq!((converted.status.code(), out(&converted)), (Some(1), String::new()));
        assert_contains(&err(&converted), &[problem]);
    }
}

#[test]
fn conversion_keeps_or_refuses_each_security_setting() {
    let start = "[DEFAULT] # ours\nConnectionType=initiator\nSenderCompID=US\nBeginString=FIX.4.4\n\
                 [SESSION]\nTargetCompID=A\nSocketConnectHost=a\nSocketConnectPort=1\n";
    for (keys, expected) in [
        ("SocketPrivateKeyFile=k\nSocketCertificateFile=c", "tls = true"),
        ("SocketUseSSL=Y\nSocketCAFile=ca.pem", "server_authority = \"ca.pem\""),
        ("ConnectionType=acceptor\nSocketUseSSL=Y", "\ncertificate = "),
        ("ResetOnLogon=y\nSSLEnable=n", "reset_on_logon = true"),
        ("UseDataDictionary=N", "validate = false"),
        ("ReconnectInterval=3x5;60", "reconnect_min_s = 5\nreconnect_max_s = 60"),
        ("ResendRequestChunkSize=2500", "resend_request_max = 2500"),
    ] {
        assert_contains(&out(&convert(&format!("{start}{keys}"))), &[expected]);
    }
    for key in [
        "ResetOnLogon",
        "SocketUseSSL",
        "SocketCAFile",
        "SocketKeyStore",
        "SocketServerName",
        "SSLEnable",
        "ProxyHost",
    ] {
        let converted = convert(&format!("{start}{key}=yes"));
        assert_eq!((converted.status.code(), out(&converted)), (Some(1), String::new()));
        assert_contains(&err(&converted), &[key]);
    }
    assert_contains(
        &err(&convert(&format!("{start}SSLEnable=Y"))),
        &["remove it, add SocketUseSSL=Y"],
    );
    assert_contains(&out(&convert(&format!("{start}SocketUseSSL=Y"))), &["tls = true"]);
}

#[test]
fn password_stays_off_the_network_and_away_from_other_users() {
    let mut firm = Firm::open(1, &[], "");
    firm.group.stop(0);
    let dialled =
        format!("{HEAD}{PARTY}password = 'sesame'\nconnect = ['localhost:9', '192.0.2.1:9']\n");
    assert_contains(
        &err(&check(&firm, &dialled)),
        &["192.0.2.1:9", "`tls = true`", "`plaintext = true`"],
    );
    let allowed = format!("{dialled}plaintext = true\n");
    assert!(check(&firm, &allowed).status.success());

    let file = firm.group.path().join("checked.toml");
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    assert_contains(&err(&check(&firm, &allowed)), &["has a password", "chmod 600"]);

    for (line, is_served) in [("", false), ("plaintext = true\n", true)] {
        assert!(check(&firm, &format!("{HEAD}{line}{PARTY}")).status.success());
        let config = quorate::fix::GatewayConfig::load(&file).unwrap();
        assert!(config.check_port(Some(([127, 0, 0, 1], 1).into())).is_ok());
        assert_eq!(config.check_port(Some(([0; 4], 1).into())).is_ok(), is_served);
    }
}
