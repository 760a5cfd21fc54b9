//! Partitioning strategies: the paper's three (§6.2, Figure 8) and ours, as a table and a picture.
//!
//! `cargo run --release -p cartwheel-protocol --example strategies > docs/images/strategies.svg`
//! draws the picture; the table goes to standard error. There are 30 nodes and n = 3. Strategies 1
//! and 2 have T random tokens per node, and strategies 2 and 3 and ours have Q = 1,024 equal
//! partitions. Random placements are generated with ten fixed seeds, and the worst is shown.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the picture and the table are the output"
)]

use std::{collections::BTreeSet, fmt::Write as _};

use cartwheel_protocol::{
    bucket::Bucket,
    id::{NodeId, Zone},
    key::Partitions,
    ring::{Command, Layout, Member},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const NODES: u64 = 30;
const N: usize = 3;
const Q: u32 = 1_024;
const TOKENS: u64 = 34;
const SEEDS: u64 = 10;

/// All key ranges with their owners, in ring order.
struct Ring(Vec<Range>);

/// A range of keys with the same owners.
struct Range {
    /// The range's share of all keys.
    share: f64,
    /// The owners, followed by the first fallback.
    preference_list: Vec<u64>,
}

/// A node's random position in the ring.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Token {
    position: u64,
    node: u64,
}

/// The costs of a strategy. Loads are relative to the optimum.
#[derive(Clone, Copy, Default)]
struct Costs {
    /// The load of the most loaded node, as a multiple of its fair share.
    load: f64,
    /// The data moved by a join, as a multiple of the new node's fair share.
    moved: f64,
    /// The largest factor by which a survivor's load grows when one node fails.
    failover: f64,
    /// The size of the ownership metadata, in bytes.
    metadata: f64,
}

fn random(seed: u64, node: u64, token: u64) -> u64 {
    xxh3_64_with_seed(&[node.to_le_bytes(), token.to_le_bytes()].concat(), seed)
}

/// The preference list of a token: the first distinct nodes clockwise from it, itself included.
fn preference_list(tokens: &[Token], from: usize) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let around = tokens.iter().cycle().skip(from).take(tokens.len());
    around.map(|token| token.node).filter(|node| seen.insert(*node)).take(N + 1).collect()
}

/// All nodes' random tokens, in the order of the ring.
fn random_tokens(seed: u64, nodes: u64) -> Vec<Token> {
    let tokens_of =
        |node| (0..TOKENS).map(move |t| Token { position: random(seed, node, t), node });
    let mut all: Vec<Token> = (0..nodes).flat_map(tokens_of).collect();
    all.sort_unstable();
    all
}

/// Strategy 1: ranges between random tokens.
fn strategy_1(seed: u64, nodes: u64) -> Ring {
    let tokens = random_tokens(seed, nodes);
    let before = |at: usize| tokens[(at + tokens.len() - 1) % tokens.len()].position;
    let share = |at: usize| tokens[at].position.wrapping_sub(before(at)) as f64 / 2_f64.powi(64);
    let range = |at| Range { share: share(at), preference_list: preference_list(&tokens, at) };
    Ring((0..tokens.len()).map(range).collect())
}

/// A ring of equal partitions, each with its preference list.
fn equal_partitions(lists: impl Iterator<Item = Vec<u64>>) -> Ring {
    let share = 1.0 / f64::from(Q);
    Ring(lists.map(|preference_list| Range { share, preference_list }).collect())
}

/// Strategy 2: equal partitions, owned by the next random tokens.
fn strategy_2(seed: u64, nodes: u64) -> Ring {
    let tokens = random_tokens(seed, nodes);
    let end = |partition: u32| (u64::from(partition) + 1).wrapping_mul(1 << 54);
    let next_token =
        |partition| tokens.partition_point(|token| token.position < end(partition)) % tokens.len();
    equal_partitions((0..Q).map(|partition| preference_list(&tokens, next_token(partition))))
}

/// Strategy 3: equal partitions, Q/S per node. A joining node steals its share at random.
fn strategy_3(seed: u64, nodes: u64) -> Ring {
    let mut owner: Vec<u64> = (0..Q).map(|_| 0).collect();
    for joiner in 1..nodes {
        let fair = Q as usize / (joiner as usize + 1);
        let mut order: Vec<u32> = (0..Q).collect();
        order.sort_unstable_by_key(|p| random(seed, joiner, u64::from(*p)));
        for partition in order {
            let had = owner[partition as usize];
            let held = |node: u64| owner.iter().filter(|owner| **owner == node).count();
            if held(joiner) < fair && held(had) > fair {
                owner[partition as usize] = joiner;
            }
        }
    }
    let tokens: Vec<Token> =
        (0..).zip(owner).map(|(position, node)| Token { position, node }).collect();
    equal_partitions((0..Q as usize).map(|at| preference_list(&tokens, at)))
}

/// Our strategy: each join changes the layout by one step.
fn stepwise_layout(_: u64, nodes: u64) -> Ring {
    let member = |id: u64| Member {
        id: NodeId(random(7, id, 0)),
        name: format!("n{id}").into(),
        address: "".into(),
        zone: Zone("z".into()),
        weight: 1,
    };
    let partitions = Partitions::new(Q).expect("a power of two");
    let mut layout = Layout::form([member(0)], partitions, Bucket::built_in()).expect("a layout");
    for id in 1..nodes {
        layout = layout.step(&[Command::Join(member(id))], false).expect("a valid join");
    }
    let list = |p| layout.preference_list(p, N as u8).into_iter().take(N + 1).map(|id| id.0);
    equal_partitions(partitions.iter().map(|p| list(p).collect()))
}

impl Range {
    fn owners(&self) -> &[u64] {
        &self.preference_list[..self.preference_list.len().min(N)]
    }

    fn first_fallback(&self) -> Option<u64> {
        self.preference_list.get(N).copied()
    }
}

impl Ring {
    /// The share of all keys that a node owns.
    fn load(&self, node: u64) -> f64 {
        let owned = self.0.iter().filter(|range| range.owners().contains(&node));
        owned.map(|range| range.share).sum()
    }

    fn nodes(&self) -> BTreeSet<u64> {
        self.0.iter().flat_map(|range| range.preference_list.iter().copied()).collect()
    }

    fn worst_load(&self) -> f64 {
        let fair = N as f64 / NODES as f64;
        self.nodes().into_iter().map(|node| self.load(node) / fair).fold(0.0, f64::max)
    }

    fn worst_failover(&self) -> f64 {
        let nodes = self.nodes();
        let ratio = |dead: u64, node: u64| {
            let orphaned = self.0.iter().filter(|range| range.owners().contains(&dead));
            let taken_over = orphaned.filter(|range| range.first_fallback() == Some(node));
            let more: f64 = taken_over.map(|range| range.share).sum();
            let load = self.load(node);
            (load + more) / load
        };
        let pairs = nodes.iter().flat_map(|dead| nodes.iter().map(move |node| (*dead, *node)));
        pairs.filter(|(dead, node)| dead != node).map(|(d, n)| ratio(d, n)).fold(0.0, f64::max)
    }

    /// Returns the replicas that change owner between this ring and `next`, as a fraction of the
    /// key space. Walks the range boundaries of both rings in order.
    fn moved_to(&self, next: &Self) -> f64 {
        let mut old_at = 0;
        let mut new_at = 0;
        let mut from = 0.0;
        let mut moved = 0.0;
        let mut old_end = self.0[0].share;
        let mut new_end = next.0[0].share;
        while let (Some(old), Some(new)) = (self.0.get(old_at), next.0.get(new_at)) {
            let to = old_end.min(new_end);
            let joined = new.owners().iter().filter(|node| !old.owners().contains(node));
            moved += (to - from) * joined.count() as f64;
            from = to;
            if old_end <= to {
                old_at += 1;
                old_end += self.0.get(old_at).map_or(1.0, |range| range.share);
            }
            if new_end <= to {
                new_at += 1;
                new_end += next.0.get(new_at).map_or(1.0, |range| range.share);
            }
        }
        moved
    }
}

/// Measures a strategy, which makes a ring from a seed and a number of nodes.
fn costs(ring: fn(u64, u64) -> Ring, metadata: f64) -> Costs {
    let fair_join = N as f64 / (NODES + 1) as f64;
    let samples = (0..SEEDS).map(|seed| {
        let now = ring(seed, NODES);
        let next = ring(seed, NODES + 1);
        let moved = now.moved_to(&next) / fair_join;
        Costs { load: now.worst_load(), moved, failover: now.worst_failover(), metadata }
    });
    samples.fold(Costs::default(), |worst, one| Costs {
        load: worst.load.max(one.load),
        moved: worst.moved.max(one.moved),
        failover: worst.failover.max(one.failover),
        metadata,
    })
}

fn main() {
    let token_bytes = (NODES * TOKENS * 16) as f64;
    let rows = [
        ("1: random tokens", costs(strategy_1, token_bytes)),
        ("2: tokens, equal partitions", costs(strategy_2, token_bytes)),
        ("3: Q/S tokens a node", costs(strategy_3, f64::from(Q) * 2.0)),
        ("Cartwheel: stepwise layout", costs(stepwise_layout, f64::from(Q) * 2.0 * N as f64)),
    ];
    let titles =
        ["load, worst node", "moved by a join", "failover, worst survivor", "metadata, bytes"];
    let of = |costs: &Costs| [costs.load, costs.moved, costs.failover, costs.metadata];
    eprintln!("| strategy | {} |", titles.join(" | "));
    eprintln!("| --- | --- | --- | --- | --- |");
    for (name, row) in &rows {
        let [load, moved, failover, metadata] = of(row);
        eprintln!("| {name} | {load:.2} | {moved:.2} | {failover:.2} | {metadata:.0} |");
    }
    let mut svg = String::from(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"900\" height=\"330\" \
         font-family=\"sans-serif\" font-size=\"12\">\
         <rect width=\"900\" height=\"330\" fill=\"white\"/>\n",
    );
    for (panel, title) in titles.iter().enumerate() {
        let left = 20 + panel * 220;
        let most = rows.iter().map(|(_, row)| of(row)[panel]).fold(0.0, f64::max);
        writeln!(svg, "<text x=\"{left}\" y=\"20\" font-weight=\"bold\">{title}</text>")
            .expect("a string");
        for (bar, (name, row)) in rows.iter().enumerate() {
            let value = of(row)[panel];
            let top = 40 + bar * 70;
            let width = (value / most * 180.0).max(2.0);
            let colour = if bar == 3 { "#2a7f62" } else { "#9aa5b1" };
            let shown = if panel == 3 { format!("{value:.0}") } else { format!("{value:.2}") };
            writeln!(
                svg,
                "<text x=\"{left}\" y=\"{}\">{name}</text>\
                 <rect x=\"{left}\" y=\"{}\" width=\"{width:.0}\" height=\"20\" fill=\"{colour}\"/>\
                 <text x=\"{left}\" y=\"{}\" dx=\"4\">{shown}</text>",
                top + 12,
                top + 18,
                top + 52,
            )
            .expect("a string");
        }
    }
    svg.push_str("</svg>\n");
    print!("{svg}");
}
