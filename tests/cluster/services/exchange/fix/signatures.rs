//! The router's signatures, against the worked examples that the venues publish with sample keys.

#[path = "../../../../../tools/examples/router/logon.rs"]
mod logon;

use quorate::fix::Logon;

#[test]
fn ed25519_signature_matches_the_example_of_binance() {
    let key = "MC4CAQAwBQYDK2VwBCIEIIJEYWtGBrhACmb9Dvy+qa8WEf0lQOl1s4CLIAB9m89u";
    let header =
        [(35, "A"), (49, "EXAMPLE"), (56, "SPOT"), (34, "1"), (52, "20240627-11:17:25.223")];
    let mut logon = Logon::new(header, Some(key));
    logon::sign(&mut logon).unwrap();
    let expected =
        "4MHXelVVcpkdwuLbl6n73HQUXUf1dse2PCgT1DYqW9w8AVZ1RACFGM+5UdlGPrQHrgtS3CvsRURC1oj73j8gCA==";
    assert_eq!(logon.get(96), Some(expected));
}

#[test]
fn hmac_signature_matches_the_rest_example_of_kraken() {
    let key =
        "kQH5HW/8p1uGOVjbgWA7FunAmGO8lsSUXNsu3eow76sz84Q18fWxnyRzBHCd3pd5nE9qa99HAZtuZuj6F1huXg==";
    let text = "1616492376594nonce=1616492376594&ordertype=limit&pair=XBTUSD&price=37500&\
                type=buy&volume=1.25";
    let expected =
        "4/dpxb3iT4tp/ZCVEwSnEsLxx0bqyhLpdfOpc6fn7OR8+UClSV5n9E6aSS8MPtnRfp32bAb0nmbRn6H8ndwLUQ==";
    assert_eq!(logon::kraken_signature(key, "/0/private/AddOrder", text).unwrap(), expected);
}
