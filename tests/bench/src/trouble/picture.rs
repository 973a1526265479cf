//! The picture: confirmed sends a second before, during and after a burst.

use std::path::Path;

use plotters::{
    prelude::{
        ChartBuilder, IntoDrawingArea, LineSeries, PathElement, RGBColor, SVGBackend, SeriesLabelPosition,
        WHITE,
    },
    style::{BLACK, Color},
};

use super::record::{LoadRecord, SendOutcome, SendRecord, SenderRecord};
use crate::Result;

pub(super) fn draw(record: &LoadRecord, path: &Path) -> Result<()> {
    let seconds = (record.ours().trouble.end + record.load.after_trouble).as_secs();
    let begun = per_second(record.ours(), seconds, |send| Some(send.due.as_secs()));
    let mut lines = vec![("begun by each sender", RGBColor(0xcc, 0xcc, 0xcc).stroke_width(6), begun)];
    // Ours is drawn last, so that no other line hides it.
    for (sender, (label, color)) in record.senders.iter().zip(LEGEND).rev() {
        lines.push((label, color.stroke_width(2), per_second(sender, seconds, second_of_confirmation)));
    }
    let top = lines.iter().flat_map(|(.., points)| points).map(|(_, count)| *count).fold(1.0, f64::max);
    let area = SVGBackend::new(path, (1_000, 420)).into_drawing_area();
    area.fill(&WHITE)?;
    let title = format!("Confirmed sends a second, on links that carry {} in all", record.load.capacity());
    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 20))
        .margin(12)
        .x_label_area_size(44)
        .y_label_area_size(50)
        .build_cartesian_2d(0.0..seconds as f64, 0.0..top * 1.1)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(BLACK.mix(0.08))
        .label_style(FONT)
        .x_desc("seconds")
        .y_desc("sends/s")
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| format!("{y:.0}"))
        .draw()?;
    for (label, style, points) in lines {
        chart
            .draw_series(LineSeries::new(points, style))?
            .label(label)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
    }
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperRight).label_font(FONT).background_style(WHITE).draw()?;
    Ok(area.present()?)
}

/// A point in the middle of each second, with the number of sends that `second_of` puts there.
fn per_second(
    sender: &SenderRecord,
    seconds: u64,
    second_of: fn(&SendRecord) -> Option<u64>,
) -> Vec<(f64, f64)> {
    let point = |second| (second as f64 + 0.5, sender.count(|send| second_of(send) == Some(second)));
    (0..seconds).map(point).collect()
}

fn second_of_confirmation(send: &SendRecord) -> Option<u64> {
    (send.outcome == SendOutcome::Confirmed).then_some(send.ended.as_secs())
}

const LEGEND: [(&str, RGBColor); 3] = [
    ("ours", RGBColor(0x1f, 0x6f, 0xb4)),
    ("Java", RGBColor(0xd9, 0x80, 0x1a)),
    ("Java with sendLatencyFaultEnable", RGBColor(0xb0, 0x30, 0x60)),
];
const FONT: (&str, u32) = ("sans-serif", 16);
