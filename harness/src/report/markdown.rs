//! The summary in Markdown, for the job summaries of CI servers.

use super::summary::Summary;

/// Renders the verdict, the properties, their explanations and the facts.
pub(super) fn render(summary: &Summary) -> String {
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

/// Escapes Markdown and HTML, and joins lines: a text may quote a node's log.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        if "\\`*_[]<>&~$".contains(character) || (at == 0 && character == '-') {
            escaped.push('\\');
        }
        escaped.push(if character == '\n' { ' ' } else { character });
    }
    escaped
}
