//! The plot: rate and processor time by requests in flight.

use std::path::Path;

use plotters::{
    coord::Shift,
    prelude::{
        ChartBuilder, Circle, DrawingArea, IntoDrawingArea, IntoLogRange, LineSeries, PathElement, RGBColor,
        SVGBackend, SeriesLabelPosition, WHITE,
    },
    style::{BLACK, Color},
};

use crate::{
    Load, Result,
    comparison::{Part, Rounds},
    loads::MOST,
    metric::{self, Metric},
};

/// Draws both charts side by side.
pub(crate) fn draw(all: &[Rounds], path: &Path) -> Result<()> {
    let area = SVGBackend::new(path, (1_000, 420)).into_drawing_area();
    area.fill(&WHITE)?;
    // The legends are in the corners without lines: rates rise to the right, and costs fall.
    let (left, right) = area.split_horizontally(500);
    chart(all, &left, "Requests/s by requests in flight", metric::RATE, SeriesLabelPosition::LowerRight)?;
    chart(
        all,
        &right,
        "CPU microseconds per request by requests in flight",
        metric::CPU,
        SeriesLabelPosition::UpperRight,
    )?;
    area.present()?;
    Ok(())
}

fn chart(
    all: &[Rounds],
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    title: &str,
    metric: Metric,
    legend: SeriesLabelPosition,
) -> Result<()> {
    let lines = CLIENTS.map(|(client, color)| (client, color, points(all, client, metric)));
    let lines = Vec::from_iter(lines.into_iter().filter(|(_, _, points)| !points.is_empty()));
    let values = lines.iter().flat_map(|(_, _, points)| points).map(|(_, value)| *value);
    let top = values.clone().fold(f64::MIN_POSITIVE, f64::max) * 1.2;
    let bottom = values.fold(top, f64::min) / 1.2;
    let mut chart = ChartBuilder::on(area)
        .caption(title, ("sans-serif", 16))
        .margin(12)
        .x_label_area_size(30)
        .y_label_area_size(50)
        .build_cartesian_2d((0.8..5_300.0).log_scale(), (bottom..top).log_scale())?;
    chart
        .configure_mesh()
        .light_line_style(WHITE)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| format!("{y}"))
        .draw()?;
    for (client, color, points) in lines {
        chart
            .draw_series(LineSeries::new(points.iter().copied(), color.stroke_width(2)))?
            .label(client)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
        chart.draw_series(points.iter().map(|point| Circle::new(*point, 3, color.filled())))?;
    }
    chart.configure_series_labels().position(legend).background_style(WHITE).border_style(BLACK).draw()?;
    Ok(())
}

/// The medians of a client by requests in flight, all else being that of [`MOST`].
fn points(all: &[Rounds], client: &str, metric: Metric) -> Vec<(f64, f64)> {
    let all = all.iter().filter(|rounds| rounds.part == Part::Transports);
    let all = all.filter(|rounds| Load { in_flight: MOST.in_flight, ..rounds.load } == MOST);
    let mut points = all
        .filter_map(|rounds| Some((rounds.load.in_flight as f64, rounds.metric(client, metric)?.median)))
        .collect::<Vec<_>>();
    points.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    points
}

const CLIENTS: [(&str, RGBColor); 4] = [
    ("raw", RGBColor(0x77, 0x77, 0x77)),
    ("raw-full", RGBColor(0xd9, 0x80, 0x1a)),
    ("ours", RGBColor(0x1f, 0x6f, 0xb4)),
    ("published", RGBColor(0xb0, 0x30, 0x60)),
];
