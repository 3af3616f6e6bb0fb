//! How the page of the dashboard is served. `dashboard/test` has what it does in a browser.

use std::io::Read;

use flate2::read::GzDecoder;
use ringfort_api::HttpOptions;

use crate::client::{House, run};

#[test]
fn the_page_is_compressed_for_those_who_ask_and_always_has_its_policy() {
    run(async {
        let house = House::new();
        let plain = house.get("/ui/?from=proxy").await;
        assert!(plain.text().starts_with("<!doctype html>"));
        for (codings, is_gzip) in
            [("br, GZIP;q=0.5", true), ("gzip; q=0.0", false), ("x-gzip", false)]
        {
            let asked = format!("Accept-Encoding: {codings}\r\n");
            let answer = house.ask("GET", "/ui/", &asked, b"").await;
            assert_eq!(answer.header("content-encoding"), is_gzip.then_some("gzip"), "{codings}");
            assert_eq!(answer.header("etag") != plain.header("etag"), is_gzip);
            let mut page = answer.body.clone();
            if is_gzip {
                page.clear();
                GzDecoder::new(&answer.body[..]).read_to_end(&mut page).unwrap();
            }
            assert!(page == plain.body, "{codings}");
            let known = format!("{asked}If-None-Match: {}\r\n", answer.header("etag").unwrap());
            let unchanged = house.ask("GET", "/ui/", &known, b"").await;
            assert_eq!(unchanged.status, 304);
            for answer in [answer, unchanged] {
                assert!(
                    answer
                        .header("content-security-policy")
                        .unwrap()
                        .starts_with("default-src 'none'")
                );
                assert_eq!(answer.header("cache-control"), Some("no-cache"));
            }
        }
        let short = house.get("/ui").await;
        assert_eq!((short.status, short.header("location")), (302, Some("ui/")));
    });
}

#[test]
fn a_setting_turns_it_off() {
    run(async {
        let house = House::with(HttpOptions { has_dashboard: false, ..HttpOptions::default() });
        for target in ["/ui", "/ui/"] {
            let answer = house.get(target).await;
            assert!(answer.status == 404 && answer.detail().contains("server.dashboard"));
        }
        assert_eq!(house.get("/").await.json().get("dashboard"), None);
    });
}
