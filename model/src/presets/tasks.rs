//! Parsing and printing of client tasks and decrees: `put at n1 strict`, `replace n2 by n3`.

use std::{collections::BTreeSet, fmt};

use cartwheel_args::parse_duration;

use super::{ErrorMessage, read::spread};
use crate::{
    suggest::suggest_or_list,
    world::{
        client::{Op, Task, TaskKind},
        plan::{
            clocks::{NOW_MS, Time},
            decrees::{PlannedCommand, PlannedDecree},
        },
    },
};

/// A tokenizer for whitespace-separated words.
pub(super) struct Words<'a>(std::iter::Peekable<std::str::SplitWhitespace<'a>>);

/// The kinds of tasks that need no argument, by the words that name them.
const KINDS: [(&str, TaskKind); 11] = [
    ("get", TaskKind::Get),
    ("put", TaskKind::Put),
    ("put-forged", TaskKind::PutForeign),
    ("delete", TaskKind::Delete),
    ("add", TaskKind::Add),
    ("add-with-context", TaskKind::AddWithContext),
    ("add-forged", TaskKind::AddForeign),
    ("cancel-shown", TaskKind::CancelShown),
    ("change", TaskKind::Change),
    ("set", TaskKind::Set),
    ("accept-loss", TaskKind::AcceptLoss),
];

impl<'a> Words<'a> {
    pub(super) fn of(text: &'a str) -> Self {
        Self(text.split_whitespace().peekable())
    }

    pub(super) fn next(&mut self) -> Option<&'a str> {
        self.0.next()
    }

    /// Returns the next word, or an error that `what` is missing.
    fn expect(&mut self, what: &str) -> Result<&'a str, ErrorMessage> {
        self.next().ok_or_else(|| format!("{what} is missing at the end"))
    }

    /// Parses a number.
    fn number(&mut self) -> Result<u8, ErrorMessage> {
        let word = self.expect("a number")?;
        word.parse().map_err(|_| format!("`{word}` is not a number from 0 to 255"))
    }

    /// Parses a node name such as `n1` into a zero-based index.
    pub(super) fn node(&mut self) -> Result<u8, ErrorMessage> {
        let word = self.expect("a node")?;
        node(word).ok_or_else(|| format!("`{word}` is not a node such as n1"))
    }

    /// Parses zero or more node names.
    pub(super) fn nodes(&mut self) -> Vec<u8> {
        let mut nodes = Vec::new();
        while let Some(known) = self.0.peek().and_then(|word| node(word)) {
            nodes.push(known);
            self.0.next();
        }
        nodes
    }

    /// Parses a task name such as `c1.2`, the first client's second task.
    pub(super) fn op(&mut self) -> Result<Op, ErrorMessage> {
        let word = self.expect("a task")?;
        let parts = word.strip_prefix('c').and_then(|rest| rest.split_once('.'));
        let number = |text: &str| text.parse::<u8>().ok()?.checked_sub(1);
        let op = parts
            .and_then(|(client, step)| Some(Op { client: number(client)?, step: number(step)? }));
        op.ok_or_else(|| format!("`{word}` is not a task such as c1.2"))
    }

    /// Parses a time since the Unix epoch, such as `2h`, into milliseconds.
    pub(super) fn time_ms(&mut self) -> Result<u64, ErrorMessage> {
        let word = self.expect("a time")?;
        let time_ms = u64::try_from(parse_duration(word)?.as_millis()).ok();
        let past = time_ms.filter(|time_ms| *time_ms <= NOW_MS);
        past.ok_or_else(|| format!("`{word}` is after {}, the model's present", Time(NOW_MS)))
    }

    /// Parses the additions of a batch: task names, and `own` for the task's own addition.
    fn batch(&mut self) -> Result<Vec<Option<Op>>, ErrorMessage> {
        let mut batch = Vec::new();
        loop {
            match self.0.peek() {
                Some(&"own") => batch.extend(self.next().map(|_| None)),
                Some(word) if word.starts_with('c') => batch.push(Some(self.op()?)),
                _ if batch.contains(&None) => return Ok(batch),
                _ => return Err("a batch must list `own`, as in `batch own c1.1`".into()),
            }
        }
    }
}

fn node(word: &str) -> Option<u8> {
    word.strip_prefix('n')?.parse::<u8>().ok()?.checked_sub(1)
}

/// Reads one task of a client.
pub(super) fn task(text: &str) -> Result<Task, ErrorMessage> {
    let mut words = Words::of(text);
    let kind = words.expect("a task")?;
    let kind = match KINDS.iter().find(|(name, _)| *name == kind) {
        Some((_, kind)) => *kind,
        None if kind == "cancel" => TaskKind::Cancel(words.op()?),
        None => {
            let names = [&KINDS.map(|(name, _)| name)[..], &["cancel"]].concat();
            return Err(format!("unknown task `{kind}`; {}", suggest_or_list(kind, &names)));
        }
    };
    let mut task = Task::new(kind, &[]);
    let mut seen = BTreeSet::new();
    while let Some(word) = words.next() {
        if !seen.insert(word) {
            return Err(format!("`{}` has `{word}` twice", text.trim()));
        }
        match word {
            "at" => task.at = words.nodes(),
            "retry" => task.retry_at = words.nodes(),
            "strict" => task.strict = true,
            "quorum" => task.quorum = Some(words.number()?),
            "key" => task.key = words.number()?,
            "after" => task.after = Some(words.op()?),
            "time" => task.time_ms = words.time_ms()?,
            "quantity" => task.quantity = words.number()?,
            "batch" => task.batch = words.batch()?,
            _ => {
                return Err(format!(
                    "unexpected `{word}`; a task takes at, retry, strict, quorum, key, after, \
                     time, quantity and batch"
                ));
            }
        }
    }
    if task.at.is_empty() {
        return Err(format!("`{}` names no node; add `at n1`", text.trim()));
    }
    Ok(task)
}

/// Reads a decree: commands, then the owners that it leads to, and the task that comes before it.
pub(super) fn decree(text: &str) -> Result<PlannedDecree, ErrorMessage> {
    let mut commands = Vec::new();
    let mut owners = Vec::new();
    let mut after = None;
    let mut seen = BTreeSet::new();

    for part in text.split(',') {
        let mut words = Words::of(part);
        let word = words.expect("a command")?;
        if !seen.insert(word) && ["owners", "after"].contains(&word) {
            return Err(format!("`{word}` is given twice"));
        }
        match word {
            "finish" | "abort" => {}
            "owners" => owners = words.nodes(),
            "after" => after = Some(words.op()?),
            "join" => commands.push(PlannedCommand::Join(words.node()?)),
            "leave" => commands.push(PlannedCommand::Leave(words.node()?)),
            "forget" => commands.push(PlannedCommand::Forget(words.node()?)),
            "address" => commands.push(PlannedCommand::Address(words.node()?)),
            "delete-bucket" => commands.push(PlannedCommand::DeleteBucket),
            "spread" => {
                commands.push(PlannedCommand::Spread(spread(words.expect("node or zone")?)?))
            }
            "weight" => commands.push(PlannedCommand::Weight(words.node()?, words.number()?)),
            "replace" | "replace-lost" => {
                let old = words.node()?;
                if words.next() != Some("by") {
                    return Err(format!("`{}` is not `{word} n1 by n2`", part.trim()));
                }
                let new = words.node()?;
                commands.push(match word {
                    "replace" => PlannedCommand::Replace { old, new },
                    _ => PlannedCommand::ReplaceLost { old, new },
                });
            }
            _ => {
                return Err(format!(
                    "unknown command `{word}`; expected join, leave, replace, replace-lost, \
                     forget, address, weight, spread, delete-bucket, abort or finish"
                ));
            }
        }
        if let Some(word) = words.next() {
            return Err(format!("unexpected `{word}` in `{}`", part.trim()));
        }
    }

    let finishes = seen.contains("finish");
    let kinds = [finishes, seen.contains("abort"), !commands.is_empty()];
    if kinds.into_iter().filter(|is_given| *is_given).count() > 1 {
        return Err("`finish` and `abort` each need a `decree` line of their own".into());
    }

    let decree = PlannedDecree::change(commands, &owners);
    let decree = if finishes { PlannedDecree::finish() } else { decree };
    Ok(after.map_or(decree.clone(), |op: Op| decree.after(op.client, op.step)))
}

/// Nodes such as `n1 n3`, separated by spaces.
pub(super) struct Nodes<'a>(pub(super) &'a [u8]);

impl fmt::Display for Nodes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .enumerate()
            .try_for_each(|(at, node)| write!(f, "{}n{}", if at > 0 { " " } else { "" }, node + 1))
    }
}

impl fmt::Display for TaskKind {
    /// `put`, `cancel c1.2`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Cancel(op) = self {
            return write!(f, "cancel {op}");
        }
        f.write_str(KINDS.iter().find(|(_, kind)| kind == self).map_or("", |(name, _)| name))
    }
}

impl Task {
    /// Returns the words for the quantity, timestamp and batch, if any: ` time 2h batch own c1.1`.
    pub(crate) fn contents(&self) -> String {
        let mut words = String::new();
        if self.quantity != 1 {
            words += &format!(" quantity {}", self.quantity);
        }
        if self.time_ms > 0 {
            words += &format!(" time {}", Time(self.time_ms));
        }
        if !self.batch.is_empty() {
            words += " batch";
        }
        for addition in &self.batch {
            words += &addition.map_or_else(|| " own".to_owned(), |op| format!(" {op}"));
        }
        words
    }
}

impl fmt::Display for Task {
    /// `put at n1 n2 strict`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}{}", self.kind, Nodes(&self.at), self.contents())?;
        if !self.retry_at.is_empty() {
            write!(f, " retry {}", Nodes(&self.retry_at))?;
        }
        if self.strict {
            f.write_str(" strict")?;
        }
        self.quorum.map_or(Ok(()), |quorum| write!(f, " quorum {quorum}"))?;
        if self.key > 0 {
            write!(f, " key {}", self.key)?;
        }
        self.after.map_or(Ok(()), |op| write!(f, " after {op}"))
    }
}
