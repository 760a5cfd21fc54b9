use std::time::Duration;

use cartwheel_campaign::{
    driver::{CampaignPlan, FinalPhase, Findings, Run},
    simulate::Scenario,
};
use cartwheel_checker::{
    Event, EventType, cart,
    cart::{CartValue, Item},
};

use super::*;

fn event(event_type: EventType, index: u64, value: CartValue) -> Event {
    Event::cart(event_type, 0, value).at(index, index as i64 * 1_000_000_000)
}

/// An addition that was acknowledged and is in no final read.
fn lost() -> Vec<Event> {
    let item = Item { add_id: "a<1>".to_owned(), sku: "milk".to_owned(), quantity: 1 };
    let add = CartValue::Add { cart: "c".to_owned(), item };
    let read = |items| CartValue::Read { cart: "c".to_owned(), items };
    vec![
        event(EventType::Invoke, 0, add.clone()),
        event(EventType::Ok, 1, add),
        event(EventType::Invoke, 2, read(None)).with_final(),
        event(EventType::Ok, 3, read(Some(Vec::new()))).with_final(),
    ]
}

fn results(events: &[Event]) -> Results {
    let plan: CampaignPlan = Scenario::draw(1).plan();
    let run = Run::nothing(FinalPhase::unknown(Vec::new()));
    let found = Findings {
        check: cart::check(events),
        always_writable: None,
        mishaps: Vec::new(),
        violation: None,
        lives: std::collections::BTreeMap::new(),
        mutant: None,
        command: "cartwheel campaign --seed 1".to_owned(),
    };
    Results::new(&plan, run, found)
}

#[test]
fn the_page_shows_verdict_faults_and_lost_additions() {
    let events = lost();
    let interval =
        FaultInterval { fault: "kill n2".to_owned(), from: Duration::from_millis(500), to: None };
    let page = page::render(&results(&events), &events, &[interval]);
    for part in ["<h1>invalid</h1>", "kill n2, 0.5 to 1.0 s", "a&lt;1&gt;", "read: not there"] {
        assert!(page.contains(part), "{part} is missing in {page}");
    }
    assert!(
        !page.contains("a<1>") && !page.contains("http"),
        "it is escaped, and needs no network"
    );
}

#[test]
fn junit_names_the_violated_property() {
    let xml = junit::render(&results(&lost())).expect("it renders");
    assert!(xml.contains(r#"name="no acknowledged addition is lost""#), "{xml}");
    assert_eq!(xml.matches("<failure").count(), 1, "{xml}");
    assert!(xml.contains("cartwheel campaign --seed 1"), "{xml}");
}
