//! Bucket settings as text: the columns of `bucket list`, and their differences from a backup's.

use cartwheel_args::format_duration;
use cartwheel_protocol::{
    bucket::{Bucket, Spread},
    ring::Command,
};

use super::loss::Loss;

/// The headings of `bucket list`: the name, and then every setting.
pub(super) const COLUMNS: [&str; 10] =
    ["name", "kind", "conflict", "spread", "n", "r", "w", "strict-r", "strict-w", "expire-after"];

/// A setting in which a bucket differs from its definition in a backup.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Difference {
    /// The bucket's name in the cluster.
    pub(crate) bucket: String,
    /// The setting's heading in `bucket list`.
    pub(crate) setting: &'static str,
    /// Its value in the cluster.
    pub(crate) current: String,
    /// Its value in the backup.
    pub(crate) saved: String,
    /// The command line that sets the backup's value; `None` if the setting cannot be changed.
    pub(crate) command: Option<String>,
    /// What that command would lose, as a sentence.
    pub(crate) loss: Option<String>,
}

/// Returns the bucket's value for each of [`COLUMNS`].
pub(super) fn row(bucket: &Bucket) -> [String; 10] {
    let Bucket { name, kind, conflict, spread, n, r, w, strict_r, strict_w, .. } = bucket;
    [
        name.to_string(),
        kind.to_string(),
        if bucket.is_atomic { "atomic".to_owned() } else { conflict.to_string() },
        spread.to_string(),
        n.to_string(),
        r.to_string(),
        w.to_string(),
        strict_r.to_string(),
        strict_w.to_string(),
        bucket.expire_after().map_or("never".to_owned(), format_duration),
    ]
}

/// Returns the settings in which `current` differs from `saved`, in an order in which their
/// commands can run.
pub(crate) fn differences(current: &Bucket, saved: &Bucket) -> Vec<Difference> {
    let values = row(current).into_iter().zip(row(saved));
    let settings = COLUMNS.into_iter().zip(values).skip(1);
    let differing = settings.filter(|(_, (ours, theirs))| ours != theirs);
    let mut differences: Vec<Difference> = differing
        .map(|(setting, (ours, theirs))| {
            let (command, loss) = command_line(current, saved, setting, &theirs).unzip();
            let bucket = current.name.to_string();
            let loss = loss.flatten().map(|loss| loss.what);
            Difference { bucket, setting, current: ours, saved: theirs, command, loss }
        })
        .collect();
    // The present W may exceed the number of zones, so it changes before it begins to count them.
    if saved.spread == Spread::Zone {
        differences.sort_by_key(|difference| difference.setting == "spread");
    }
    differences
}

/// Returns the command line that changes `setting` to its saved `value`, with the flag that
/// confirms its loss, and that loss.
fn command_line(
    current: &Bucket,
    saved: &Bucket,
    setting: &str,
    value: &str,
) -> Option<(String, Option<Loss>)> {
    let name = current.name.clone();
    let (option, command) = match setting {
        "r" => ("-r", Command::BucketSet { name, r: saved.r, w: current.w }),
        "w" => ("-w", Command::BucketSet { name, r: current.r, w: saved.w }),
        "spread" => ("--spread", Command::BucketSpread { name, spread: saved.spread }),
        "expire-after" => {
            ("--expire-after", Command::BucketExpiry { name, after_s: saved.expire_after_s })
        }
        _ => return None,
    };
    let line = format!("cartwheel bucket set {} {option} {value}", current.name);
    Some(match Loss::of_bucket(current, &command) {
        Some(loss) => (format!("{line} {}", loss.flag), Some(loss)),
        None => (line, None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_confirm_their_losses_and_never_count_zones_with_the_larger_w() {
        let by_node = Bucket { w: 3, ..Bucket::built_in().remove(0) };
        let by_zone = Bucket { w: 2, spread: Spread::Zone, ..by_node.clone() };
        let commands = |current, saved| -> Vec<String> {
            let lines = differences(current, saved).into_iter().filter_map(|it| it.command);
            lines.map(|line| line.replace("cartwheel bucket set carts ", "")).collect()
        };
        assert_eq!(commands(&by_node, &by_zone), ["-w 2 --accept-loss", "--spread zone"]);
        assert_eq!(commands(&by_zone, &by_node), ["--spread node --accept-loss", "-w 3"]);
        let wider = differences(&by_node, &Bucket { n: 5, ..by_node.clone() });
        assert!(matches!(wider[..], [Difference { setting: "n", command: None, .. }]), "{wider:?}");
    }
}
