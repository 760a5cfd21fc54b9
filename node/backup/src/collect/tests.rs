//! Tests that no record is missed when records move between nodes during collection.

use std::{cell::RefCell, collections::BTreeMap};

use cartwheel_protocol::{object::Object, view::ViewId};

use super::*;
use crate::samples::{buckets, dot, key, register};

/// A cluster of n1, which owns the partition, and n2, which stores hints for n1.
struct Fake {
    state: RefCell<State>,
    /// The order that the reader begins with.
    guessed: [u8; 2],
}

#[derive(Default)]
struct State {
    stores: [BTreeMap<RecordKey, Object>; 2],
    asked: Vec<u64>,
    /// Called after each question.
    then: Option<fn(&mut Self)>,
    page: usize,
    silent: Vec<u64>,
    /// The number of corrupt records that each node reports per page.
    corrupt: [usize; 2],
    /// The layout by which each node goes.
    layouts: [u64; 2],
}

impl State {
    /// n2 hands everything over to n1, and drops it.
    fn hand_over(&mut self) {
        let mut moved = std::mem::take(&mut self.stores[1]);
        self.stores[0].append(&mut moved);
    }
}

impl Nodes for Fake {
    async fn listed(&self) -> Result<Vec<NodeInfo>, String> {
        let seen =
            |id: u64| NodeInfo { id: NodeId(id), name: format!("n{id}"), address: String::new() };
        Ok(vec![seen(1), seen(2)])
    }

    fn owned_sizes(&self, NodeId(node): NodeId, _: Partition) -> u8 {
        self.guessed[node as usize - 1]
    }

    async fn copies(&self, node: &NodeInfo, query: CopyQuery) -> Result<CopyPage, String> {
        let mut state = self.state.borrow_mut();
        state.asked.push(node.id.0);
        if state.silent.contains(&node.id.0) {
            return Err("silent".to_owned());
        }
        let at = node.id.0 as usize - 1;
        let after = query.after;
        let is_later = |key: &&RecordKey| after.as_ref().is_none_or(|after| key.key > *after);
        let page = state.page;
        let store = &state.stores[at];
        let found: Vec<RecordKey> = store.keys().filter(is_later).cloned().collect();
        let next = found.get(page - 1).filter(|_| found.len() > page).map(|key| key.key.clone());
        let copies = found.into_iter().take(page);
        let copies = copies.map(|key| (key.key.clone(), store[&key].clone()));
        let page = CopyPage {
            node: node.id,
            view: ViewId::of_layout(state.layouts[at]),
            listed: vec![NodeId(1), NodeId(2)],
            owned_sizes: u8::from(node.id.0 == 1),
            copies: copies.collect(),
            corrupt: vec![key(0, "default", "corrupt").key; state.corrupt[at]],
            next,
        };
        if let Some(then) = state.then {
            then(&mut state);
        }
        Ok(page)
    }
}

fn collector(guessed: [u8; 2], state: State) -> Collector<Fake> {
    let state = State { page: state.page.max(1), ..state };
    let ms = Duration::from_millis;
    let timeouts = Timeouts { silence: ms(5), away: ms(1), views: ms(5) };
    Collector::new(Fake { state: RefCell::new(state), guessed }, timeouts)
}

fn first_page() -> CopyQuery {
    CopyQuery { partition: Partition(0), bucket: None, after: None, with_values: true }
}

/// Reads the whole partition.
fn read(collector: &mut Collector<Fake>) -> (Merged, Vec<Range>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let merger = Merger::new(&buckets());
    runtime.expect("a runtime").block_on(async {
        let mut query = first_page();
        let mut all = Merged::new();
        let mut ranges = Vec::new();
        loop {
            let mut range = collector.range(&query, &merger).await.expect("somebody answers");
            all.append(&mut range.merged);
            query.after = range.next.clone();
            ranges.push(range);
            if query.after.is_none() {
                return (all, ranges);
            }
        }
    })
}

fn value(of: u64) -> Object {
    register(&[dot(of, 1)], &[(dot(of, 1), "v")])
}

#[test]
fn hint_handed_off_during_the_read_is_found_from_any_initial_order() {
    for guessed in [[1, 0], [0, 1], [0, 0]] {
        let mut state = State { then: Some(State::hand_over), page: 9, ..State::default() };
        state.stores[1].insert(key(0, "default", "k"), value(2));
        let mut collector = collector(guessed, state);
        let (all, _) = read(&mut collector);
        assert_eq!(all.len(), 1, "{guessed:?}: the record slipped through");
        let asked = collector.nodes.state.borrow().asked.clone();
        assert!(asked.ends_with(&[2, 1]), "{guessed:?}: {asked:?}");
    }
}

#[test]
fn pages_with_different_ends_are_merged_by_key() {
    for page in 1..8 {
        let mut state = State { page, ..State::default() };
        for number in 0..7 {
            let key = key(0, "default", &format!("k{number}"));
            if number % 2 == 0 {
                state.stores[0].insert(key.clone(), value(1));
            }
            if number % 3 != 1 {
                state.stores[1].insert(key, value(2));
            }
        }
        let (all, _) = read(&mut collector([1, 0], state));
        let entries = |number: usize| {
            let object = all.get(&key(0, "default", &format!("k{number}")));
            object.map_or(0, |object| object.entries().len())
        };
        let found: Vec<usize> = (0..7).map(entries).collect();
        assert_eq!(found, [2, 0, 2, 1, 1, 1, 2], "{page} a page");
    }
}

#[test]
fn a_silent_node_is_waited_for_and_then_named() {
    let mut state = State { silent: vec![2], page: 1, ..State::default() };
    for name in ["a", "b", "c"] {
        state.stores[0].insert(key(0, "default", name), value(1));
    }
    let (all, ranges) = read(&mut collector([1, 0], state));
    assert_eq!(all.len(), 3);
    assert!(ranges.iter().all(|range| range.away == ["n2"]), "{ranges:?}");
}

#[test]
fn nodes_with_corrupt_records_count_like_silent_ones() {
    for (corrupt, silent, incomplete) in
        [([0, 0], vec![], 0), ([5, 0], vec![], 1), ([1, 1], vec![], 2), ([1, 0], vec![2], 2)]
    {
        let (_, ranges) =
            read(&mut collector([1, 0], State { corrupt, silent, ..State::default() }));
        let mut coverage = Coverage::default();
        ranges.iter().for_each(|range| range.add_to(&mut coverage));
        assert_eq!(coverage.max_incomplete, incomplete, "{coverage:?}");
        assert_eq!(coverage.corrupt.contains_key("n1"), corrupt[0] > 0, "{coverage:?}");
    }
}

#[test]
fn views_that_never_agree_are_reported() {
    let mut state = State { layouts: [3, 4], page: 9, ..State::default() };
    state.stores[0].insert(key(0, "default", "k"), value(1));
    let (all, ranges) = read(&mut collector([1, 0], state));
    assert_eq!(all.len(), 1);
    assert!(ranges.iter().all(|range| range.is_unsettled));
    let agrees_later = |state: &mut State| state.layouts = [4, 4];
    let state = State { layouts: [3, 4], page: 9, then: Some(agrees_later), ..State::default() };
    let (_, ranges) = read(&mut collector([1, 0], state));
    assert!(ranges.iter().all(|range| !range.is_unsettled));
}

#[test]
fn a_failure_of_all_nodes_is_reported_with_its_cause() {
    let mut collector = collector([1, 0], State { silent: vec![1, 2], ..State::default() });
    let merger = Merger::new(&buckets());
    let query = first_page();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let result = runtime.expect("a runtime").block_on(collector.range(&query, &merger));
    let error = result.expect_err("no node responds").to_string();
    assert!(error.contains(": silent"), "{error}");
}
