//! A bar chart as SVG.
//!
//! ```text
//!                 panel              panel
//!   group  name   ██████ 52,000      ████ 31,000
//!          name   ███ 24,000         ██ 15,000
//! ```
//!
//! Each group has a scale of its own, which all panels share. The colours follow the mode of the reader, and each bar has its name
//! and its value, so that colours are not needed to read it.

use std::fmt::Write as _;

/// A bar.
#[derive(Clone, Debug)]
pub(crate) struct Bar {
    pub(crate) name: &'static str,
    pub(crate) value: f64,
}

/// Bars that are compared with each other.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) title: &'static str,
    pub(crate) bars: Vec<Bar>,
}

/// The same groups under another condition.
#[derive(Clone, Debug)]
pub(crate) struct Panel {
    pub(crate) title: String,
    pub(crate) groups: Vec<Group>,
}

// All lengths are in pixels.
const MARGIN: f64 = 16.0;
const TITLE_WIDTH: f64 = 130.0;
const NAME_WIDTH: f64 = 100.0;
const BAR_WIDTH_MAX: f64 = 210.0;
const VALUE_WIDTH: f64 = 70.0;
const PANEL_WIDTH: f64 = BAR_WIDTH_MAX + VALUE_WIDTH;
const HEAD_HEIGHT: f64 = 52.0;
const BAR_HEIGHT: f64 = 13.0;
const LINE_HEIGHT: f64 = 17.0;
const GROUP_GAP: f64 = 12.0;

const STYLE: &str = "\
    text { font: 12px system-ui, 'Segoe UI', Roboto, sans-serif; fill: #1f2328 }
    .title { font-weight: 600 }
    .name { fill: #59636e }
    .page { fill: #ffffff }
    .bar0 { fill: #3b76c4 }
    .bar1 { fill: #d9822b }
    .bar2 { fill: #7a8794 }
    .bar3 { fill: #3f9b6b }
    @media (prefers-color-scheme: dark) {
      text { fill: #e6edf3 }
      .name { fill: #9aa4af }
      .page { fill: #0d1117 }
      .bar0 { fill: #5b95e0 }
      .bar1 { fill: #e39a4d }
      .bar2 { fill: #8b98a5 }
      .bar3 { fill: #57b584 }
    }
";

/// Draws the panels next to each other.
pub(crate) fn draw(title: &str, panels: &[Panel]) -> String {
    let groups = panels.first().map_or(&[][..], |panel| &panel.groups);
    let lines = |group: &Group| panels.iter().map(|panel| bars_of(panel, group.title).len()).max();
    let heights = groups
        .iter()
        .map(|group| lines(group).unwrap_or_default() as f64 * LINE_HEIGHT + GROUP_GAP);
    let heights: Vec<f64> = heights.collect();
    let width = 2.0 * MARGIN + TITLE_WIDTH + NAME_WIDTH + panels.len() as f64 * PANEL_WIDTH;
    let height = HEAD_HEIGHT + heights.iter().sum::<f64>() + MARGIN - GROUP_GAP;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" viewBox=\"0 0 {width} {height}\" role=\"img\">\n  \
         <title>{title}</title>\n  <style>\n{STYLE}  </style>\n  \
         <rect class=\"page\" width=\"{width}\" height=\"{height}\" rx=\"6\"/>\n",
        title = escape(title),
    );
    text(&mut svg, "title", [MARGIN, 22.0], title);
    for (number, panel) in panels.iter().enumerate() {
        text(&mut svg, "title", [panel_start(number), 42.0], &panel.title);
    }
    let mut top = HEAD_HEIGHT;
    for (group, height) in groups.iter().zip(heights) {
        draw_group(&mut svg, top, group.title, panels);
        top += height;
    }
    svg + "</svg>\n"
}

fn draw_group(svg: &mut String, top: f64, title: &str, panels: &[Panel]) {
    let all = || panels.iter().map(|panel| bars_of(panel, title));
    let largest = all().flatten().map(|bar| bar.value).fold(0.0, f64::max);
    text(svg, "title", [MARGIN, top + BAR_HEIGHT - 2.0], title);
    let longest = all().max_by_key(|bars| bars.len()).unwrap_or_default();
    for (line, bar) in longest.iter().enumerate() {
        let baseline = top + line as f64 * LINE_HEIGHT + BAR_HEIGHT - 2.0;
        text(svg, "name", [MARGIN + TITLE_WIDTH, baseline], bar.name);
        for (number, panel) in panels.iter().enumerate() {
            let same = |other: &&Bar| other.name == bar.name;
            let Some(bar) = bars_of(panel, title).iter().find(same) else { continue };
            let length = (bar.value / largest * BAR_WIDTH_MAX).max(1.0);
            let start = panel_start(number);
            // Writing to a string cannot fail.
            let _ = writeln!(
                svg,
                "  <rect class=\"bar{line}\" x=\"{start}\" y=\"{}\" width=\"{length:.1}\" height=\"{BAR_HEIGHT}\" rx=\"2\"/>",
                top + line as f64 * LINE_HEIGHT,
            );
            text(svg, "value", [start + length.round() + 6.0, baseline], &thousands(bar.value));
        }
    }
}

fn bars_of<'a>(panel: &'a Panel, title: &str) -> &'a [Bar] {
    let group = panel.groups.iter().find(|group| group.title == title);
    group.map_or(&[], |group| &group.bars)
}

fn panel_start(number: usize) -> f64 {
    MARGIN + TITLE_WIDTH + NAME_WIDTH + number as f64 * PANEL_WIDTH
}

fn text(svg: &mut String, class: &str, [x, y]: [f64; 2], content: &str) {
    // Writing to a string cannot fail.
    let _ =
        writeln!(svg, "  <text class=\"{class}\" x=\"{x}\" y=\"{y}\">{}</text>", escape(content));
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Rounds a number, and separates its thousands.
pub(crate) fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn panel(title: &str, values: &[f64]) -> Panel {
        let names = ["one", "two", "three"];
        let bars = names.into_iter().zip(values).map(|(name, value)| Bar { name, value: *value });
        let groups = vec![Group { title: "reads & writes", bars: bars.collect() }];
        Panel { title: title.to_owned(), groups }
    }

    /// The widths of all bars.
    fn widths(svg: &str) -> Vec<&str> {
        let bars = svg.lines().filter(|line| line.contains("class=\"bar"));
        bars.filter_map(|line| line.split("width=\"").nth(1)?.split('"').next()).collect()
    }

    #[test]
    fn the_panels_of_a_group_share_a_scale() {
        let svg =
            draw("a < b", &[panel("left", &[1000.0, 500.0]), panel("right", &[200.0, 2000.0])]);
        assert_eq!(widths(&svg), ["105.0", "21.0", "52.5", "210.0"]);
        for part in ["a &lt; b", ">reads &amp; writes<", ">left<", ">right<", ">2,000<", ">two<"] {
            assert!(svg.contains(part), "{part} is missing: {svg}");
        }
        assert_eq!(svg.matches("<text").count(), svg.matches("</text>").count());
    }

    #[test]
    fn a_bar_may_be_missing() {
        let svg = draw("", &[panel("left", &[10.0]), panel("right", &[10.0, 10.0, 0.0])]);
        assert_eq!(widths(&svg), ["210.0", "210.0", "210.0", "1.0"]);
        assert!(draw("", &[]).ends_with("</svg>\n"));
    }

    #[test]
    fn thousands_are_separated() {
        let texts = [0.4, 999.0, 1000.0, 1_234_567.8].map(thousands);
        assert_eq!(texts, ["0", "999", "1,000", "1,234,568"]);
    }
}
