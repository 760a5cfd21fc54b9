//! The summary in Markdown, for the job summaries of CI servers.

use cartwheel_text::{mask_credentials, printable};

use super::summary::Summary;

/// Renders the verdict, the properties, their explanations and the facts.
pub(crate) fn render(summary: &Summary) -> String {
    let verdict = summary.verdict.to_string().to_uppercase();
    let mut lines = vec![format!("### {verdict}: {}", escape(&summary.subject)), String::new()];
    for property in &summary.properties {
        lines.push(format!("- {} {}", escape(property.status.mark()), escape(&property.sentence)));
    }
    for (label, text) in
        summary.explanations().iter().chain(&summary.facts).chain(&summary.next_steps)
    {
        lines.push(format!("\n**{label}:** {}", escape(text)));
    }
    lines.join("\n") + "\n"
}

/// Renders text as a code block, with a fence that the text cannot close.
pub fn code_block(text: &str) -> String {
    let backticks = text.split(|character| character != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(backticks.max(2) + 1);
    format!("{fence}text\n{}\n{fence}\n", printable(&mask_credentials(text)))
}

/// Escapes control characters, Markdown and HTML, and joins lines: a text may quote a log.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for (at, character) in printable(&mask_credentials(text).replace('\n', " ")).char_indices() {
        if "\\`*_[]<>&~$".contains(character) || (at == 0 && character == '-') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
