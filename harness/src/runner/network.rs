//! The results of a kernel network: rule counters as evidence.

use cartwheel_campaign::{executor::Run, history::FaultInterval, words::counted};

use crate::cluster::process::NetworkReport;

/// Removes the faults whose rules matched no packet from the counts and from `intervals`. If no
/// fault of a nemesis is left, the verdict is unknown.
pub(super) fn discount_idle_faults(
    report: &NetworkReport,
    run: &mut Run,
    intervals: &mut Vec<FaultInterval>,
) {
    for (at, idle) in report.faults.iter().enumerate().rev().filter(|(_, of)| of.packets == 0) {
        // A flapping partition repeats the same fault.
        let earlier = report.faults[..at].iter().filter(|of| of.fault == idle.fault).count();
        let mut equal = (0..intervals.len()).filter(|index| intervals[*index].fault == idle.fault);
        // One that changed no link was never counted.
        let Some(index) = equal.nth(earlier) else { continue };
        intervals.remove(index);
        if let Some(count) = run.faults.get_mut(idle.fault.nemesis().name) {
            *count = count.saturating_sub(1);
        }
    }
}

/// Describes the report in one line, unless there was no link fault.
pub(super) fn describe(report: &NetworkReport) -> Option<String> {
    let packets = report.faults.iter().map(|fault| fault.packets).sum();
    let acted = report.faults.iter().filter(|fault| fault.packets > 0).count();
    let counters = format!(
        "nftables dropped or rejected {} in {acted} of {}",
        counted(packets, "packet"),
        counted(report.faults.len() as u64, "link fault")
    );
    (!report.faults.is_empty()).then_some(counters)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cartwheel_campaign::{
        executor::FinalPhase,
        fault::{ClientCut, Fault, NodeNumber},
    };

    use super::*;
    use crate::cluster::process::FaultPackets;

    #[test]
    fn a_fault_that_matched_no_packet_does_not_count() {
        let cut = |node| Fault::from(ClientCut { nodes: vec![NodeNumber(node)] });
        let faults = [(0, 0), (1, 9)].map(|(n, packets)| FaultPackets { fault: cut(n), packets });
        let report = NetworkReport { faults: faults.to_vec() };
        let mut run = Run::nothing(FinalPhase::unknown(Vec::new()));
        run.faults.insert("client-cut", 2);
        let interval = |node| FaultInterval { fault: cut(node), from: Duration::ZERO, to: None };
        let mut intervals = vec![interval(0), interval(1)];
        discount_idle_faults(&report, &mut run, &mut intervals);
        assert_eq!(run.faults["client-cut"], 1);
        assert_eq!(intervals.into_iter().map(|left| left.fault).collect::<Vec<_>>(), [cut(1)]);
    }
}
