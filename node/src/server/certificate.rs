//! Certificate monitoring: logs expiry and reloads, and exports the expiry times as metrics.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cartwheel_rpc::tls::{Expiry, RELOAD_INTERVAL, Tls};
use metrics::gauge;

/// The interval at which a persistent problem is logged again.
const REPEAT_EVERY: Duration = Duration::from_secs(60 * 60);

/// Logs each reload and each problem of the certificate, until the task is aborted.
pub(crate) async fn watch(tls: Tls) {
    let mut ticks = tokio::time::interval(RELOAD_INTERVAL);
    let mut reloads = 0;
    let mut logged = Vec::new();
    let mut logged_at = Instant::now();
    loop {
        ticks.tick().await;
        if std::mem::replace(&mut reloads, tls.reloads()) != reloads {
            tracing::info!("reloaded the certificate files");
        }
        let problems = tls.problems();
        if problems != logged || logged_at.elapsed() >= REPEAT_EVERY {
            problems.iter().for_each(|problem| tracing::warn!("{problem}"));
            logged = problems;
            logged_at = Instant::now();
        }
    }
}

/// Sets the gauges of the expiry times.
pub(super) fn export(tls: &Tls) {
    let Expiry { certificate, ca } = tls.expiry();
    let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
    for (label, time) in [("node", certificate), ("ca", ca)] {
        gauge!("cartwheel_certificate_expiry_timestamp_seconds", "certificate" => label)
            .set(seconds(time));
    }
}
