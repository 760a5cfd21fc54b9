//! The anomalies of the HTML report: stories about a few, and a list of all. Each links to its
//! place on the timeline.

use std::fmt::Write as _;

use cartwheel_campaign::words::{escape, thousands};

use crate::{
    explained::Diagnosis,
    story::Story,
    svg::diagram,
    timeline::{Anchor, Anomaly},
};

/// The maximum number of anomalies with which their list is unfolded.
const MAX_UNFOLDED: usize = 10;

/// Renders the stories, of which the first is unfolded, and the list.
pub(super) fn render(diagnosis: &Diagnosis, anomalies: &[Anomaly]) -> String {
    if diagnosis.stories.is_empty() && anomalies.is_empty() {
        return String::new();
    }
    let mut html = "<h2>Anomalies</h2>".to_owned();
    for (at, story) in diagnosis.stories.iter().enumerate() {
        html += &render_story(story, at == 0, anomalies);
    }
    html + &list(anomalies, diagnosis.findings.len())
}

fn render_story(story: &Story, is_open: bool, anomalies: &[Anomaly]) -> String {
    let open = if is_open { " open" } else { "" };
    let text = escape(&story.text);
    let mut html = format!("<details{open}><summary><b>{}</b> {text}</summary>", story.class);
    let place =
        anomalies.iter().position(|it| it.class == story.class && it.anchor == story.anchor);
    if let Some(number) = place {
        let _ = write!(html, "<p>{}</p>", link(number, "Show it on the timeline"));
    }
    if let Some(picture) = &story.picture {
        html += picture;
    } else if !story.steps.is_empty() {
        html += &diagram::render(&story.steps);
    }
    if let Some(add_id) = story.add_id() {
        let _ = write!(html, "<p>add_id in the history: <code>{}</code></p>", escape(add_id));
    }
    html + "</details>"
}

/// Lists the anomalies that the page embeds, out of `count`.
fn list(anomalies: &[Anomaly], count: usize) -> String {
    if anomalies.is_empty() {
        return String::new();
    }
    let mut items = String::new();
    for (number, Anomaly { title, anchor, text, .. }) in anomalies.iter().enumerate() {
        let place = link(number, &escape(title));
        let _ = write!(items, "<li>{place}: {}", escape(text));
        if let Anchor::Item(item) = anchor {
            let _ = write!(items, " (item <code>{}</code>)", escape(item));
        }
        items += "</li>";
    }

    let mut size = thousands(anomalies.len() as u64);
    if anomalies.len() < count {
        size += &format!(" of {}; check --json prints all", thousands(count as u64));
    }
    let open = if anomalies.len() <= MAX_UNFOLDED { " open" } else { "" };
    format!(
        r#"<details id="anomalies"{open}><summary>List of anomalies ({size})</summary>
<ol class="list">{items}</ol></details>"#
    )
}

/// Returns a link that the timeline's script follows.
fn link(number: usize, html: &str) -> String {
    format!(r##"<a href="#anomaly-{}">{html}</a>"##, number + 1)
}
