//! The chart of goodput over the offered load. It is drawn from the page, so the two cannot disagree.

use std::fmt::Write as _;

/// The row of a case that shows its recovery. The chart leaves it out.
pub(super) const AFTERWARDS: &str = "after that peak";
const COLUMNS: usize = 3;
const PANEL_WIDTH: usize = 286;
const PANEL_HEIGHT: usize = 230;
const PLOT_WIDTH: f64 = 200.0;
const PLOT_HEIGHT: f64 = 130.0;
const OUR_COLOUR: &str = "#2a7ab0";
const BASELINE_COLOUR: &str = "#d9822b";

/// The figures are holds a second.
struct Row<'a> {
    case: &'a str,
    offered: f64,
    ours: f64,
    baseline: &'a str,
    theirs: Option<f64>,
}

/// An SVG with one panel for each case of the page's table of overload.
pub(crate) fn draw(page: &str) -> String {
    let section = page.split("\n## ").find(|section| section.starts_with("Overload\n")).unwrap_or_default();
    let rows: Vec<_> = section.lines().filter_map(parse).filter(|row| row.case != AFTERWARDS).collect();
    let cases: Vec<_> = rows.chunk_by(|one, next| one.case == next.case).collect();
    let width = PANEL_WIDTH * COLUMNS;
    let height = PANEL_HEIGHT * cases.len().div_ceil(COLUMNS);
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12" fill="#222">
<rect width="{width}" height="{height}" fill="#fff"/>
"##
    );
    for (at, rows) in cases.into_iter().enumerate() {
        let left = PANEL_WIDTH * (at % COLUMNS) + 56;
        let bottom = PANEL_HEIGHT * (at / COLUMNS + 1) - 44;
        let _ = writeln!(svg, "<g transform=\"translate({left} {bottom})\">\n{}</g>", draw_panel(rows));
    }
    svg + "</svg>\n"
}

/// The origin of the coordinates is that of the plot.
fn draw_panel(rows: &[Row<'_>]) -> String {
    let most_offered = rows.iter().map(|row| row.offered).fold(1.0, f64::max);
    let most_served = rows.iter().map(|row| row.ours.max(row.theirs.unwrap_or(0.0))).fold(1.0, f64::max);
    let mut panel = format!(
        r##"<text y="-162" font-weight="bold">{}</text>
<text y="-144"><tspan fill="{OUR_COLOUR}">leasehold</tspan><tspan dx="12" fill="{BASELINE_COLOUR}">{}</tspan></text>
<path d="M0 -{PLOT_HEIGHT}V0H{PLOT_WIDTH}" fill="none" stroke="#222"/>
<text x="-6" y="14" text-anchor="end">0</text>
<text x="-6" y="-{PLOT_HEIGHT}" dy="4" text-anchor="end">{most_served}</text>
<text x="{PLOT_WIDTH}" y="16" text-anchor="middle">{most_offered}</text>
<text x="90" y="16" text-anchor="middle">offered a second</text>
<text x="60" y="-8" text-anchor="middle" transform="rotate(-90)">served a second</text>
"##,
        rows[0].case, rows[0].baseline
    );
    let mut draw_line = |colour: &str, served: fn(&Row<'_>) -> Option<f64>| {
        let mut points = String::from("0,0");
        for row in rows {
            let Some(served) = served(row) else { return };
            let x = row.offered / most_offered * PLOT_WIDTH;
            let y = -served / most_served * PLOT_HEIGHT;
            let _ = write!(points, " {x:.1},{y:.1}");
            let _ = writeln!(panel, r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{colour}"/>"#);
        }
        let _ = writeln!(
            panel,
            r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#
        );
    };
    draw_line(BASELINE_COLOUR, |row| row.theirs);
    draw_line(OUR_COLOUR, |row| Some(row.ours));
    panel
}

fn parse(line: &str) -> Option<Row<'_>> {
    let cells: Vec<_> = line.split('|').map(str::trim).collect();
    let ["", case, offered, ours, baseline, theirs, ""] = cells[..] else { return None };
    let rate = |cell: &str| cell.strip_suffix("/s")?.parse().ok();
    Some(Row {
        case,
        offered: rate(offered)?,
        ours: rate(ours)?,
        baseline: baseline.trim_matches('`'),
        theirs: rate(theirs),
    })
}
