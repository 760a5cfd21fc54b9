//! A shopping cart: two clients add, set and remove concurrently, and no addition is lost.
//!
//! Start `cartwheel dev`, then run `cargo run --example cart`.

#![expect(clippy::print_stdout, reason = "examples print their results")]

use anyhow::Context as _;
use cartwheel_client::{Cart, Client, add_id_text};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7400".into());
    let client = Client::connect([address]).await?;
    let name = format!("example-{}", std::process::id());
    // Each handle is a session: its reads show its own changes, whichever replicas answer.
    let phone = client.cart(name.as_str());
    let laptop = client.cart(name.as_str());

    // Concurrent additions need no coordination and no prior read.
    let (milk, tea) = tokio::join!(phone.add("milk", 2), laptop.add("tea", 1));
    let milk = milk?.add_id;
    println!("added milk: {}", add_id_text(milk));
    println!("added tea:  {}", add_id_text(tea?.add_id));
    show("after two additions", &phone).await?;

    // A line is a SKU with its attributes. Concurrent settings of its quantity do not add up.
    phone.add_with_attributes("shirt", r#"{"size":"M"}"#, 2).await?;
    let lines = phone.show().await?.items;
    let shirt = lines.iter().find(|line| &*line.sku == "shirt").context("the shirt is missing")?;
    tokio::try_join!(phone.set_quantity(shirt, 3), laptop.set_quantity(shirt, 3))?;
    show("after both have set 2 shirts to 3", &phone).await?;

    // A removal names the additions that it cancels, so it spares others and is safe to retry.
    let seen = [milk];
    let (removed, more) = tokio::join!(phone.cancel(&seen), laptop.add("milk", 1));
    removed?;
    more?;
    println!("removed the first addition of milk and added another");
    show("after a removal and an addition at once", &laptop).await?;
    Ok(())
}

async fn show(when: &str, cart: &Cart) -> anyhow::Result<()> {
    let shown = cart.show().await?;
    let warning = if shown.degraded { " (may be incomplete)" } else { "" };
    println!("{when}:{warning}");
    for item in &shown.items {
        let attributes = item.attributes.as_deref().unwrap_or_default();
        println!("  {:>3} × {} {attributes}", item.quantity, item.sku);
    }
    Ok(())
}
