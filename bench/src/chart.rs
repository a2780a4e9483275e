//! The chart of the headline ratios. It is drawn from the page, so the two cannot disagree.

use std::fmt::Write as _;

const WIDTH: usize = 860;
const LINE: usize = 26;
/// Where the labels end, and where the ratio 1 is.
const LABELS: usize = 420;
const ONE: f64 = 580.0;
/// The length of a bar for a factor of ten. The scale is logarithmic, so that a half is as long as a double.
const DECADE: f64 = 110.0;

/// An SVG with one bar for each row of the page that is bold and has a ratio.
pub(crate) fn draw(page: &str) -> String {
    let rows: Vec<_> = page.lines().filter_map(headline).collect();
    let height = LINE * (rows.len() + 2);
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13" fill="#222">
<style>.bar {{ fill: #2a7ab0 }} .worse {{ fill: #d9822b }}</style>
<rect width="{WIDTH}" height="{height}" fill="#fff"/>
<text x="{}" y="20" text-anchor="end">← the baseline is better</text>
<text x="{}" y="20">leasehold is better →</text>
"##,
        ONE - 8.0,
        ONE + 8.0,
    );
    for (at, (label, text, ratio)) in rows.iter().enumerate() {
        let (top, length) = (LINE * (at + 1) + 10, ratio.log10().clamp(-1.0, 2.0) * DECADE);
        let (class, left, figure, anchor) = match length < 0.0 {
            true => ("bar worse", ONE + length, ONE + length - 6.0, "end"),
            false => ("bar", ONE, ONE + length + 6.0, "start"),
        };
        let _ = writeln!(
            svg,
            r#"<text x="{LABELS}" y="{base}" text-anchor="end">{label}</text>
<rect class="{class}" x="{left:.1}" y="{top}" width="{:.1}" height="16"/>
<text x="{figure:.1}" y="{base}" text-anchor="{anchor}">{text}</text>"#,
            length.abs(),
            base = top + 13,
        );
    }
    let _ = writeln!(svg, "<path d=\"M{ONE} 8V{}\" stroke=\"#222\"/>\n</svg>", height - 8);
    svg
}

/// The bold part of a row as its label, and its ratio as text and as a number.
fn headline(line: &str) -> Option<(String, &str, f64)> {
    let cells: Vec<_> = line.split('|').map(str::trim).collect();
    let ["", what, _, baseline, _, ratio, ""] = cells[..] else { return None };
    let (what, _) = what.strip_prefix("**")?.split_once("**")?;
    let label =
        format!("{what}, beside {baseline}").replace('`', "").replace('&', "&amp;").replace('<', "&lt;");
    Some((label, ratio, ratio.strip_suffix('×')?.parse().ok()?))
}
