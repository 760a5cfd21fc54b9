//! Certificate monitoring: logs reloads, and exports the expiry times as metrics.

use std::time::{SystemTime, UNIX_EPOCH};

use cartwheel_rpc::tls::{Expiry, Tls};
use metrics::gauge;

/// Logs each reload of the certificate's files, until the task is aborted.
pub(crate) async fn watch(tls: Tls) {
    let log = || {
        if tls.has_waiting_certificate() {
            tracing::info!("reloaded ca.crt; the previous certificate is still in use");
        } else {
            tracing::info!("reloaded the certificate files");
        }
    };
    match tls.follow(log).await {}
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
