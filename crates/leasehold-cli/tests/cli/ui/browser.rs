//! The console in a real browser, by keyboard alone.

use super::{
    Console, HOSTILE,
    chromium::Chromium,
    incident,
    leases::member,
    service::{Service, Step},
};
use crate::launch::Store;
use rustix::process::Signal;
use serde_json::json;

#[test]
#[ignore = "needs Chromium"]
fn extended_a_browser_follows_a_crash_and_reaches_a_repair() {
    let (mut browser, store) = (Chromium::start(), Store::new());
    let service = Service::start(&store.url(), &store.url(), u32::MAX);
    for step in [Step::Note(HOSTILE.into()), Step::Remind, Step::Fail] {
        service.send(HOSTILE, &step);
    }
    store.ok("slot nightly --at=2026-03-01T02:00Z -- true");
    let mut console = Console::start(&["--store", &store.url(), "--database", &store.url()]);
    let origin = console.url("/");
    browser.call("Page.navigate", json!({ "url": origin }));
    browser.wait_for_text("nightly");

    a_crash_shows_while_the_user_types(&mut browser, &store);
    the_keyboard_reaches_a_command(&mut browser);

    for event in &browser.events {
        let (method, params) = (event["method"].as_str().unwrap(), &event["params"]);
        let problems = ["Runtime.exceptionThrown", "Page.javascriptDialogOpening", "Log.entryAdded"];
        assert!(!problems.contains(&method), "{event}");
        let url = params["request"]["url"].as_str().unwrap_or(&origin);
        assert!(url.starts_with(&origin) || url == "data:,", "{url}");
    }

    browser.activate("Pause");
    browser.wait_for_text("Updates are paused");
    browser.press("Enter");
    browser.wait_until("document.querySelector('#stale').textContent == ''");
    console.process.stop();
    browser.wait_for_text("The console does not answer");
    browser.screenshot("stale");

    let absent = Console::start(&["--store", &Store::new().url(), "--database", &store.url()]);
    browser.call("Page.navigate", json!({ "url": absent.url("/") }));
    browser.wait_for_text("Unavailable");
    browser.screenshot("outage");
}

#[test]
#[ignore = "needs Chromium"]
fn extended_an_incident_with_1000_keys_fits_a_desktop_and_a_phone() {
    let mut browser = Chromium::start();
    let store = incident::stage([600, 300, 100]);
    let _service = Service::start(&store.url(), &store.url(), u32::MAX);
    let console = Console::start(&["--store", &store.url(), "--database", &store.url()]);
    console.wait_for("/", 200, "shop leads 4");
    let cause = console.get("/kind?name=order").link("message Note");
    let pages = [
        ("overview", "/", "Dead letters"),
        ("search", "/?prefix=o-001", "o-0010"),
        ("kind", "/kind?name=order", "Failures by cause"),
        ("cause", &cause, "oldest of 1200"),
        ("entity", "/entity?kind=order&key=o-0017", "History"),
    ];
    // A table can scroll by itself, so the width of the page would not tell.
    let nothing_is_hidden = "[...document.querySelectorAll('th, td, dd, button')].every((it) => it.getBoundingClientRect().right <= innerWidth)";
    for (name, path, text) in pages {
        browser.call("Page.navigate", json!({ "url": console.url(path) }));
        browser.wait_for_text(text);
        for (width, height) in [(1280, 1000), (390, 1200)] {
            browser.set_size(width, height);
            assert_eq!(browser.evaluate(nothing_is_hidden), true, "{name} at {width} px");
            for scheme in ["light", "dark"] {
                browser.set_colour_scheme(scheme);
                browser.screenshot(&format!("incident-{name}-{width}-{scheme}"));
            }
        }
    }
}

fn a_crash_shows_while_the_user_types(browser: &mut Chromium, store: &Store) {
    browser.evaluate("document.querySelector('input').focus()");
    browser.call("Input.insertText", json!({ "text": "typed" }));
    let colours = "[...document.querySelectorAll('a.shard[href*=job]')].map((cell) => getComputedStyle(cell).backgroundColor)";
    let _a = member(store, "a", 6);
    browser.wait_for_text("a leads 6");
    let of_a = browser.evaluate(colours);
    let b = member(store, "b", 6);
    browser.wait_for_text("b leads 3");
    browser.wait_until(&format!("new Set({colours}).size == 2 && !!document.querySelector('.moved')"));
    browser.screenshot("handoff");
    b.signal(Signal::KILL);
    browser.wait_for_text("b crashed → a");
    browser.wait_for_text("a leads 6");
    assert_eq!(
        (browser.evaluate(colours), browser.evaluate("document.querySelectorAll('.lost').length")),
        (of_a, json!(3))
    );
    assert_eq!(browser.evaluate("document.activeElement.value"), "typed");
    browser.screenshot("crash");
}

fn the_keyboard_reaches_a_command(browser: &mut Chromium) {
    browser.activate("order");
    browser.wait_for_text("app:***@db");
    browser.screenshot("kind");
    browser.activate(HOSTILE);
    browser.wait_for_text(&format!("Entity order {HOSTILE}"));
    browser.activate("Repair");
    // The details and the focus outlast an update.
    let read = "document.querySelector('#read').textContent";
    let before = browser.evaluate(read);
    browser.wait_until(&format!("{read} != {before}"));
    browser.activate("Copy");
    // The timer can get its id before or after the message that fails.
    browser.wait_until(
        "navigator.clipboard.readText().then((text) => /^leasehold entity retry order [34] /.test(text))",
    );
    assert_eq!(browser.evaluate("document.images.length"), 0);
    browser.screenshot("entity");

    browser.set_size(400, 800);
    browser.set_colour_scheme("dark");
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth"), 400);
    browser.screenshot("narrow");
    browser.set_size(1200, 800);
}

/// The viewer is on another port of the same host, to which a browser would send the console's cookies.
#[test]
#[ignore = "needs Chromium"]
fn extended_a_browser_keeps_the_key_from_a_trace_viewer_and_from_another_console() {
    let (mut browser, store) = (Chromium::start(), Store::new());
    store.ok("run private -- true");
    let (viewer, requests) = crate::web::server(|_| (200, "the trace".into()));
    let consoles = [(); 2].map(|()| Console::start(&["--store", &store.url()]));
    for console in [&consoles[0], &consoles[1], &consoles[0]] {
        browser.call("Page.navigate", json!({ "url": console.url("/") }));
        browser.wait_for_text("Overview");
        browser.activate("private");
        browser.wait_for_text("Lease private");
    }
    // This has no `rel="noreferrer"`, so only the page's policy protects the key.
    browser.evaluate(&format!("location.href = 'http://{viewer}/trace/1'"));
    browser.wait_for_text("the trace");
    assert_eq!(browser.evaluate("document.referrer"), "");
    let head = requests.recv().unwrap().to_lowercase();
    assert!(!head.contains("cookie") && !head.contains("referer"), "{head}");
}
