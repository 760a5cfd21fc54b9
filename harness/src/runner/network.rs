//! The results of a kernel network: rule counters as evidence.

use cartwheel_campaign::{executor::Run, history::Recorder, words::counted};

use crate::cluster::process::NetworkReport;

/// Removes the faults whose rules matched no packet from the counts and from the recorder's
/// intervals. If no fault of a nemesis is left, the verdict is unknown.
pub(super) fn discount_idle_faults(report: &NetworkReport, run: &mut Run, recorder: &Recorder) {
    for idle in report.faults.iter().filter(|fault| fault.packets == 0) {
        if recorder.discount_fault(idle.id)
            && let Some(count) = run.faults.get_mut(idle.fault.nemesis().name)
        {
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
        // Of three equal faults, the second overlaps the first, and so has never counted.
        let cut = Fault::from(ClientCut { nodes: vec![NodeNumber(0)] });
        let faults = [(0, 0), (1, 0), (2, 9)];
        let faults = faults.map(|(id, packets)| FaultPackets { id, fault: cut.clone(), packets });
        let mut run = Run::nothing(FinalPhase::unknown(Vec::new()));
        run.faults.insert("client-cut", 2);
        let recorder = Recorder::in_memory();
        recorder.fault_began(0, cut.clone(), Duration::ZERO);
        recorder.fault_began(2, cut, Duration::from_secs(2));

        discount_idle_faults(&NetworkReport { faults: faults.to_vec() }, &mut run, &recorder);
        assert_eq!(run.faults["client-cut"], 1);
        let starts = Vec::from_iter(recorder.faults().iter().map(|left| left.from.as_secs()));
        assert_eq!(starts, [2]);
    }
}
