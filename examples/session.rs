//! A session in a last-write-wins bucket, for data that can afford to lose a concurrent update.
//!
//! Start `cartwheel dev`, which creates the bucket `sessions`, then run
//! `cargo run --example session`.

#![expect(clippy::print_stdout, reason = "examples print their results")]

use anyhow::Context as _;
use cartwheel_client::{Client, Options};
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
struct Session {
    user: String,
    pages: u32,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7400".into());
    let client = Client::connect([address]).await?;
    let options = Options::bucket("sessions");
    let id = format!("session-{}", std::process::id());

    for pages in 1..=3 {
        let session = Session { user: "alice".into(), pages };
        // No context is needed: the latest put wins, and there are never siblings.
        client.put(id.as_bytes(), None, &serde_json::to_vec(&session)?, &options).await?;
    }

    let found = client.get(id.as_bytes(), &options).await?;
    let [value] = &found.values[..] else {
        anyhow::bail!("expected one value, found {}", found.values.len());
    };
    let session: Session = serde_json::from_slice(value).context("invalid session")?;
    println!("{} has seen {} pages", session.user, session.pages);

    // Logging out deletes the version that was read.
    client.delete(id.as_bytes(), Some(&found.context), &options).await?;
    println!("logged out: {} values", client.get(id.as_bytes(), &options).await?.values.len());
    Ok(())
}
