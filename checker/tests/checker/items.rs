//! Items histories: each rule rejects a bad history, and accepts those that differ from it only in
//! what the guarantees allow.

use cartwheel_checker::{
    Event,
    EventType::{self, Fail, Info, Invoke, Ok},
    Verdict,
    items::{self, CLOCK_ERROR_MS, Class, Form, INVALID, NO_KEY, NO_TABLE, Read, Request, Write},
};

const TABLE: &str = "T";
const HOUR_MS: i64 = 3_600_000;

/// A sequential history of item 0 of one table, in which n1 serves every request on that item.
#[derive(Clone)]
struct History {
    events: Vec<Event>,
    now_ms: i64,
}

impl History {
    /// Creates the table, and an item 1 that the final scan returns, so that the history is
    /// conclusive whatever happens to item 0.
    fn new(sorted: bool) -> Self {
        let history = Self { events: Vec::new(), now_ms: 0 };
        history.ok(Request::CreateTable { table: TABLE.into(), sorted }).witness(0)
    }

    fn witness(self, element: u32) -> Self {
        let write = Request::Write(Write::new(TABLE, 1, Form::AddToSet, Some(element)));
        self.ends(&write, Ok, |event| event.with_node("n3"))
    }

    fn push(mut self, event: Event) -> Self {
        self.now_ms += 1;
        self.events.push(event.at(self.events.len() as u64, self.now_ms * 1_000_000));
        self
    }

    fn ends(self, request: &Request, outcome: EventType, mark: impl Fn(Event) -> Event) -> Self {
        let process = self.events.len() as u64;
        let event = |event_type| mark(request.to_event(event_type, process).with_node("n1"));
        self.push(event(Invoke)).push(event(outcome))
    }

    fn ok(self, request: Request) -> Self {
        self.ends(&request, Ok, |event| event)
    }

    fn unknown(self, request: Request) -> Self {
        self.ends(&request, Info, |event| event)
    }

    fn fails(self, request: Request, error: &str) -> Self {
        self.ends(&request, Fail, |event| event.with_error(error))
    }

    fn nemesis(self, f: &str, value: &str) -> Self {
        self.push(Event::nemesis(f, value))
    }

    fn quiet(self) -> Self {
        self.nemesis("quiet", "begins").nemesis("quiet", "reached")
    }

    /// Advances time by more than the tolerated clock error.
    fn later(mut self) -> Self {
        self.now_ms += 2 * CLOCK_ERROR_MS;
        self
    }

    fn scan(self, strict: bool, elements: &[u32]) -> Self {
        self.ends(&scan(elements, 0), Ok, |event| event.with_strict(strict))
    }

    /// Ends with a final scan in which item 0 has these elements. Returns the anomalies.
    fn finally(self, elements: &[u32]) -> Vec<Class> {
        self.finally_read(&scan(elements, 0))
    }

    fn finally_read(self, scan: &Request) -> Vec<Class> {
        let history = self.ends(scan, Ok, |event| event.with_strict(true).with_final());
        let results = items::check(&history.events);
        assert_eq!(results.error, None);
        assert_eq!(results.valid, Verdict::from_bool(results.anomalies.is_empty()));
        results.anomalies.iter().map(|anomaly| anomaly.class).collect()
    }
}

fn scan(elements: &[u32], witness: u32) -> Request {
    let mut found = vec![(1, vec![witness])];
    found.extend((!elements.is_empty()).then(|| (0, elements.to_vec())));
    Request::Read(Read { table: TABLE.into(), item: None, found })
}

/// A write of item 0 that read the elements `old`.
fn write(form: Form, element: impl Into<Option<u32>>, old: &[u32]) -> Request {
    Request::Write(Write { old: old.to_vec(), ..Write::new(TABLE, 0, form, element.into()) })
}

fn add(element: u32) -> Request {
    write(Form::AddToSet, element, &[])
}

fn retried(request: Request) -> Request {
    let Request::Write(write) = request else { panic!("{request} is not a write") };
    Request::Write(Write { retried: true, ..write })
}

fn answered(request: Request) -> Request {
    let Request::Write(write) = request else { panic!("{request} is not a write") };
    Request::Write(Write { retried: true, answered: true, ..write })
}

/// An attempt of the write with the id 1.
fn attempt(form: Form, element: Option<u32>, old: &[u32]) -> Request {
    Request::Write(Write { id: Some(1), old: old.to_vec(), ..Write::new(TABLE, 0, form, element) })
}

fn expire(at_ms: i64) -> Request {
    Request::Write(Write { expires_ms: Some(at_ms), ..Write::new(TABLE, 0, Form::Expire, None) })
}

fn create() -> Request {
    Request::CreateTable { table: TABLE.into(), sorted: false }
}

fn delete() -> Request {
    Request::DeleteTable { table: TABLE.into() }
}

fn describe() -> Request {
    Request::DescribeTable { table: TABLE.into() }
}

fn start() -> History {
    History::new(false)
}

#[test]
fn an_acknowledged_addition_of_any_form_must_be_in_the_final_reads() {
    for form in Form::ADDITIONS.into_iter().filter(|form| *form != Form::CreateMap) {
        let history = start().ok(write(form, 1, &[])).ok(write(Form::CreateMap, None, &[]));
        assert_eq!(history.clone().finally(&[1]), []);
        assert_eq!(history.finally(&[]), [Class::Lost], "{form:?}");
    }
    assert_eq!(start().ok(retried(add(1))).finally(&[]), [Class::Lost]);
    assert_eq!(start().unknown(add(1)).finally(&[]), []);
    assert_eq!(start().unknown(add(1)).finally(&[1]), []);
}

#[test]
fn an_overwrite_excuses_only_its_own_path() {
    let cases = [
        (Form::AddToNumber, write(Form::ReplaceNumber, 2, &[]), &[2][..]),
        (Form::Append, write(Form::ReplaceList, 2, &[]), &[2]),
        (Form::SetInMap, write(Form::RemoveMap, None, &[]), &[]),
        (Form::AddToSet, write(Form::DeleteFromSet, 1, &[]), &[]),
    ];
    for (form, ..) in &cases {
        for (overwritten, overwrite, left) in &cases {
            let found = start().ok(write(*form, 1, &[])).ok(overwrite.clone()).finally(left);
            let expected = if form == overwritten { &[][..] } else { &[Class::Lost] };
            assert_eq!(found, expected, "{form:?}, then {overwrite}");
        }
    }
    let added = || start().ok(add(1));
    assert_eq!(added().ok(write(Form::DeleteFromSet, 2, &[])).finally(&[]), [Class::Lost]);
    assert_eq!(added().unknown(write(Form::DeleteItem, None, &[])).finally(&[]), []);
    assert_eq!(added().fails(write(Form::DeleteItem, None, &[]), "").finally(&[]), [Class::Lost]);
    assert_eq!(start().ok(write(Form::PutItem, 1, &[])).finally(&[]), [Class::Lost]);
}

#[test]
fn an_addition_survives_an_overwrite_that_it_read() {
    let put = || write(Form::PutItem, 1, &[]);
    let informed = || write(Form::AddToSet, 2, &[1]);
    assert_eq!(start().ok(put()).ok(informed()).finally(&[1]), [Class::Lost]);
    assert_eq!(start().ok(put()).ok(add(2)).finally(&[1]), []);
    assert_eq!(start().ok(retried(put())).ok(informed()).finally(&[1]), []);
    assert_eq!(start().ok(put()).ok(retried(informed())).finally(&[1]), []);
}

#[test]
fn an_addition_survives_an_overwrite_beyond_the_clock_error() {
    let deletion = || write(Form::DeleteItem, None, &[]);
    let deleted = || start().ok(deletion()).later();
    assert_eq!(deleted().ok(add(1)).finally(&[]), [Class::Lost]);
    assert_eq!(deleted().nemesis("skew-clocks", "n2").ok(add(1)).finally(&[]), []);
    assert_eq!(deleted().ok(write(Form::SetInMap, 1, &[])).finally(&[]), []);
    assert_eq!(start().unknown(deletion()).later().ok(add(1)).finally(&[]), []);
}

#[test]
fn a_late_attempt_that_reads_its_id_changes_nothing() {
    for sorted in [false, true] {
        let deletion = |old| attempt(Form::DeleteItem, None, old);
        let added = || History::new(sorted).ok(deletion(&[])).ok(write(Form::AddToNumber, 2, &[]));
        let settled = || added().quiet();
        assert_eq!(settled().ok(deletion(&[2])).finally(&[2]), []);
        assert_eq!(settled().ok(deletion(&[2])).finally(&[]), [Class::Lost]);
        assert_eq!(settled().ok(deletion(&[])).finally(&[]), [], "it has read nothing");
        assert_eq!(added().ok(deletion(&[2])).finally(&[]), [], "a replica may lack the id");
        assert_eq!(settled().ok(deletion(&[2])).unknown(deletion(&[])).finally(&[]), []);
        assert_eq!(settled().nemesis("start-upgrade", "n1").ok(deletion(&[2])).finally(&[]), []);
        let reaped = settled().nemesis("reap", "n1").ok(deletion(&[2])).finally(&[]);
        assert_eq!(reaped.is_empty(), sorted);
    }
    let put = |old| attempt(Form::PutItem, Some(0), old);
    let replaced = start().ok(put(&[])).ok(write(Form::PutItem, 1, &[0]));
    let repeated = replaced.ok(write(Form::AddToNumber, 2, &[1])).quiet().ok(put(&[1, 2]));
    assert_eq!(repeated.clone().finally(&[1, 2]), []);
    assert_eq!(repeated.finally(&[0, 1, 2]), [Class::Resurrected]);
}

#[test]
fn answered_attempts_take_no_effect_later() {
    let deletion = || write(Form::DeleteItem, None, &[]);
    assert_eq!(start().ok(answered(deletion())).later().ok(add(1)).finally(&[]), [Class::Lost]);
    assert_eq!(start().ok(retried(deletion())).later().ok(add(1)).finally(&[]), []);
    let informed = |old| {
        let put = start().ok(answered(write(Form::PutItem, 1, old)));
        put.ok(write(Form::AddToSet, 2, &[1])).finally(&[1])
    };
    assert_eq!(informed(&[1]), [Class::Lost]);
    assert_eq!(informed(&[]), [], "the retry has missed its id");
}

#[test]
fn an_expiry_that_was_renewed_in_time_removes_nothing() {
    let expiring = || start().ok(add(1)).ok(expire(4 * CLOCK_ERROR_MS)).later();
    let finish = |history: History| history.later().later().ok(add(2)).finally(&[2]);
    assert_eq!(finish(expiring().ok(expire(HOUR_MS))), [Class::Lost]);
    assert_eq!(finish(expiring().unknown(expire(HOUR_MS))), []);
    assert_eq!(finish(expiring().later().ok(expire(HOUR_MS))), [], "it came too late");
}

#[test]
fn an_element_counts_once() {
    let added = || start().ok(retried(write(Form::AddToNumber, 1, &[])));
    assert_eq!(added().finally(&[1, 1]), [Class::Duplicated]);
    assert_eq!(added().scan(false, &[1, 1]).finally(&[1]), [Class::Duplicated]);
    assert_eq!(added().ok(write(Form::AddToSet, 2, &[1, 1])).finally(&[1, 2]), [Class::Duplicated]);
    let twice = Read { table: TABLE.into(), item: None, found: vec![(1, vec![0]); 2] };
    assert_eq!(start().finally_read(&Request::Read(twice)), [Class::Duplicated]);
}

#[test]
fn an_element_needs_a_write_that_may_have_happened() {
    assert_eq!(start().finally(&[1]), [Class::Phantom]);
    assert_eq!(start().fails(add(1), "").finally(&[1]), [Class::Phantom]);
    assert_eq!(start().scan(false, &[1]).ok(add(1)).finally(&[1]), [Class::Phantom]);
}

#[test]
fn an_overwrite_removes_what_it_read() {
    let put = || write(Form::PutItem, 2, &[1]);
    let deletion = || write(Form::DeleteItem, None, &[1]);
    for sorted in [false, true] {
        let added = || History::new(sorted).ok(add(1));
        assert_eq!(added().ok(put()).finally(&[1, 2]), [Class::Resurrected]);
        assert_eq!(added().ok(put()).scan(true, &[1]).finally(&[2]), []);
        assert_eq!(added().ok(write(Form::PutItem, 2, &[])).finally(&[1, 2]), []);
        assert_eq!(added().ok(put()).ok(expire(0)).finally(&[1]), []);
    }
    assert_eq!(start().ok(retried(add(1))).ok(put()).finally(&[1, 2]), []);
    assert_eq!(start().ok(add(1)).ok(deletion()).finally(&[1]), [Class::Resurrected]);
    assert_eq!(History::new(true).ok(add(1)).ok(deletion()).finally(&[1]), []);
}

#[test]
fn without_a_sort_key_an_overwrite_removes_what_is_older_than_the_clock_error() {
    let replaced = |sorted| {
        let added = History::new(sorted).ok(write(Form::AddToNumber, 1, &[])).later();
        added.ok(write(Form::ReplaceNumber, 2, &[])).finally(&[1, 2])
    };
    assert_eq!(replaced(false), [Class::Resurrected]);
    assert_eq!(replaced(true), []);
}

#[test]
fn a_strict_read_returns_what_is_settled() {
    let added = || start().ok(add(1));
    assert_eq!(added().quiet().scan(true, &[]).finally(&[1]), [Class::StaleStrict]);
    assert_eq!(added().quiet().scan(false, &[]).finally(&[1]), []);
    assert_eq!(added().scan(true, &[]).quiet().finally(&[1]), []);
    assert_eq!(start().quiet().ok(add(1)).scan(true, &[]).finally(&[1]), []);
    let unquiet = added().nemesis("quiet", "begins").nemesis("quiet", "not reached");
    assert_eq!(unquiet.scan(true, &[]).finally(&[1]), []);
    assert_eq!(added().quiet().scan(true, &[]).finally(&[]), [Class::Lost], "reported once");

    let get = |item| {
        let read = Request::Read(Read { table: TABLE.into(), item: Some(item), found: Vec::new() });
        added().quiet().ends(&read, Ok, |event| event.with_strict(true)).finally(&[1])
    };
    assert_eq!(get(0), [Class::StaleStrict]);
    assert_eq!(get(7), []);
}

#[test]
fn item_expires_only_by_a_majority_of_clocks() {
    let expiring = |at_ms| start().ok(add(1)).ok(expire(at_ms));
    assert_eq!(expiring(HOUR_MS).finally(&[]), [Class::ExpiredEarly]);
    assert_eq!(expiring(1_000).finally(&[]), []);
    let skewed = || expiring(HOUR_MS).nemesis("skew-clocks", "n2").nemesis("skew-clocks", "n2");
    assert_eq!(skewed().finally(&[]), [Class::ExpiredEarly]);
    assert_eq!(skewed().nemesis("skew-clocks", "n3").finally(&[]), []);
    let in_turn = skewed().nemesis("restore-clocks", "n2").nemesis("skew-clocks", "n3");
    assert_eq!(in_turn.finally(&[]), [Class::ExpiredEarly]);
}

#[test]
fn an_addition_outlives_an_earlier_expiry() {
    assert_eq!(start().ok(expire(1_000)).later().ok(add(1)).finally(&[]), [Class::Lost]);
    assert_eq!(start().ok(expire(2 * CLOCK_ERROR_MS)).later().ok(add(1)).finally(&[]), []);
}

#[test]
fn deleted_table_accepts_no_writes() {
    let finish = |history: History| history.ok(create()).witness(1).finally_read(&scan(&[], 1));
    let deleted = || start().ok(delete()).fails(describe(), NO_TABLE);
    assert_eq!(finish(deleted().ok(add(1))), [Class::DeletedTable]);
    assert_eq!(finish(deleted().fails(add(1), NO_TABLE)), []);
    assert_eq!(finish(start().ok(delete()).ok(describe()).ok(add(1))), [], "still DELETING");
    assert_eq!(finish(deleted().unknown(create()).ok(add(1))), []);
    assert_eq!(finish(deleted().nemesis("roll-back", "n1").ok(add(1))), []);
    assert_eq!(finish(deleted().nemesis("roll-back", "n2").ok(add(1))), [Class::DeletedTable]);
}

#[test]
fn a_recreated_table_has_all_new_writes_and_no_old_ones() {
    let recreated = || start().ok(add(1)).ok(delete()).ok(create()).witness(1);
    assert_eq!(recreated().ok(add(2)).finally_read(&scan(&[2], 1)), []);
    assert_eq!(recreated().ok(add(2)).finally_read(&scan(&[], 1)), [Class::DeletedTable]);
    assert_eq!(recreated().finally_read(&scan(&[1], 1)), [Class::Resurrected]);
}

#[test]
fn a_key_works_from_its_creation_to_its_confirmed_revocation() {
    let revoke = || Request::RevokeKey { key: "k".into() };
    let using = || Request::UseKey { key: "k".into() };
    let created = || start().ok(Request::CreateKey { key: "k".into() });
    assert_eq!(created().ok(using()).ok(revoke()).fails(using(), NO_KEY).finally(&[]), []);
    assert_eq!(created().ok(revoke()).ok(using()).finally(&[]), [Class::RevokedKey]);
    assert_eq!(created().unknown(revoke()).ok(using()).fails(using(), NO_KEY).finally(&[]), []);
    assert_eq!(created().ok(revoke()).nemesis("roll-back", "n1").ok(using()).finally(&[]), []);
    assert_eq!(created().fails(using(), NO_KEY).finally(&[]), [Class::Refused]);
}

#[test]
fn valid_requests_are_not_refused() {
    for error in [NO_TABLE, NO_KEY, INVALID] {
        assert_eq!(start().fails(add(1), error).finally(&[]), [Class::Refused], "{error}");
    }
    assert_eq!(start().fails(write(Form::Increment, 1, &[]), INVALID).finally(&[]), []);
    assert_eq!(start().fails(add(1), "ThrottlingException").finally(&[]), []);
}

#[test]
fn histories_that_prove_nothing_are_unknown() {
    let final_scan = |history: History| {
        history.ends(&scan(&[], 0), Ok, |event| event.with_strict(true).with_final())
    };
    let cases = [
        (start(), "no final strict scan of T"),
        (final_scan(start()).ok(add(1)), "no final strict scan of T"),
        (final_scan(start().unknown(delete())), "no final read had to return an addition"),
        (final_scan(start().unknown(add(1)).unknown(add(1))), "repeats the element"),
        (start().push(add(1).to_event(Ok, 9)), "event 4: it completes no invocation"),
        (start().push(add(1).to_event(Invoke, 9)).push(add(2).to_event(Invoke, 9)), "still busy"),
    ];
    for (history, reason) in cases {
        let results = items::check(&history.events);
        assert_eq!(results.valid, Verdict::Unknown, "{reason}");
        assert!(results.error.as_ref().is_some_and(|e| e.contains(reason)), "{:?}", results.error);
    }
}
