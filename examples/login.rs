//! Logins in a last-write-wins bucket, for data that can afford to lose a concurrent update.
//!
//! Start `cartwheel dev`, which creates the bucket `logins`, then run
//! `cargo run --example login`.

#![expect(clippy::print_stdout, reason = "examples print their results")]

use anyhow::Context as _;
use cartwheel_client::{Client, Options};
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
struct Login {
    user: String,
    pages: u32,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7400".into());
    let client = Client::connect([address]).await?;
    let options = Options::bucket("logins");
    let id = format!("login-{}", std::process::id());

    for pages in 1..=3 {
        let login = Login { user: "alice".into(), pages };
        // No context is needed: the latest put wins, and there are never siblings.
        client.put(id.as_bytes(), None, &serde_json::to_vec(&login)?, &options).await?;
    }

    let found = client.get(id.as_bytes(), &options).await?;
    let [value] = &found.values[..] else {
        anyhow::bail!("expected one value, found {}", found.values.len());
    };
    let login: Login = serde_json::from_slice(value).context("invalid login")?;
    println!("{} has seen {} pages", login.user, login.pages);

    // Logging out deletes the version that was read.
    client.delete(id.as_bytes(), &found.context, &options).await?;
    println!("logged out: {} values", client.get(id.as_bytes(), &options).await?.values.len());
    Ok(())
}
