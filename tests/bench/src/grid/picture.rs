//! All cells of the grid in one picture, blue where we are better than Java and orange where we are worse.

use std::path::Path;

use plotters::{
    coord::Shift,
    prelude::{BLACK, DrawingArea, IntoDrawingArea, RGBColor, Rectangle, SVGBackend, WHITE},
    style::{
        Color, TextStyle,
        text_anchor::{HPos, Pos, VPos},
    },
};

use super::{
    figures::{Better, Cell, Figures, Table, TableRow},
    row::Kind,
    variant::Variant,
};
use crate::{Result, report};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Draws the legend, then the tables from left to right in as many lines as they need, and then the variants.
pub(super) fn draw(figures: &Figures, path: &Path) -> Result<()> {
    let area =
        SVGBackend::new(path, (WIDTH as u32, (TOP + 3 * TABLE_HEIGHT + CELL.1) as u32)).into_drawing_area();
    area.fill(&WHITE)?;
    draw_legend(&area, 10)?;
    let mut x = LEFT;
    let mut y = TOP;
    for table in figures.tables() {
        let width = table.columns.len() as i32 * CELL.0;
        if x + width > WIDTH {
            x = LEFT;
            y += TABLE_HEIGHT;
        }
        draw_table(&area, &table, (x, y))?;
        x += width + GAP;
    }
    draw_variants(&area, figures, (WIDTH - GAP - 2 * CELL.0, y))?;
    Ok(area.present()?)
}

fn draw_legend(area: &Area<'_>, y: i32) -> Result<()> {
    write(area, "Ours ÷ Java", 19, HPos::Right, (LEFT - 8, y))?;
    let legend = [
        (MUCH_BETTER, format!("≥{MUCH}× better")),
        (BETTER, "better".to_owned()),
        (LEVEL, format!("within {:.0} %", (NOTICEABLE - 1.0) * 100.0)),
        (WORSE, "worse".to_owned()),
        (MUCH_WORSE, format!("≥{MUCH}× worse")),
    ];
    let mut x = LEFT;
    for (colour, meaning) in legend {
        draw_cell(area, &meaning, colour, (x, y))?;
        x += CELL.0;
    }
    draw_cell(area, "regression", WHITE, (x + GAP, y))?;
    draw_frame(area, (x + GAP, y))?;
    write(
        area,
        "Higher is better for rates, and lower for all other figures.",
        15,
        HPos::Left,
        (LEFT, y + CELL.1),
    )
}

fn draw_table(area: &Area<'_>, table: &Table, (x, y): (i32, i32)) -> Result<()> {
    let divisor = if table.is_absolute { " ÷ Java" } else { "" };
    write(area, &format!("{}{divisor}", table.title), 19, HPos::Left, (x, y))?;
    for (column, topic) in (0..).zip(&table.columns) {
        draw_cell(area, &topic.to_string(), WHITE, (x + column * CELL.0, y + CELL.1))?;
    }
    let ours = table.rows.iter().filter(|it| it.row.kind != Kind::Java);
    for (line, TableRow { row, cells, .. }) in (2..).zip(ours) {
        let y = y + line * CELL.1;
        if x == LEFT {
            write(area, &row.to_string(), 15, HPos::Right, (x - 8, y))?;
        }
        for (column, cell) in cells.iter().enumerate() {
            let Some(ratio) = table.ratio(*row, column) else { continue };
            draw_ratio(area, cell, ratio, table.better, (x + column as i32 * CELL.0, y))?;
        }
    }
    Ok(())
}

fn draw_variants(area: &Area<'_>, figures: &Figures, (x, y): (i32, i32)) -> Result<()> {
    write(area, "Variants ÷ Java", 19, HPos::Left, (x, y))?;
    draw_cell(area, "rate", WHITE, (x, y + CELL.1))?;
    draw_cell(area, "CPU", WHITE, (x + CELL.0, y + CELL.1))?;
    for (line, variant) in (2..).zip(Variant::ALL) {
        let y = y + line * CELL.1;
        let name = format!("{} ({} queues)", variant.title().replace('`', ""), variant.topic().queues);
        write(area, &name, 15, HPos::Right, (x - 8, y))?;
        let [rate, cpu] = figures.variant_cells(variant);
        for (cell, better, x) in [(rate, Better::Higher, x), (cpu, Better::Lower, x + CELL.0)] {
            let Some(ratio) = cell.value else { continue };
            draw_ratio(area, &cell, ratio.median, better, (x, y))?;
        }
    }
    Ok(())
}

fn draw_ratio(area: &Area<'_>, cell: &Cell, ratio: f64, better: Better, at: (i32, i32)) -> Result<()> {
    draw_cell(area, &report::number(ratio), colour(ratio, better), at)?;
    if cell.misses_threshold() {
        draw_frame(area, at)?;
    }
    Ok(())
}

/// The colour of a ratio to Java.
fn colour(ratio: f64, better: Better) -> RGBColor {
    let lead = match better {
        Better::Higher => ratio,
        Better::Lower => ratio.recip(),
    };
    match (lead, lead.recip()) {
        (MUCH.., _) => MUCH_BETTER,
        (NOTICEABLE.., _) => BETTER,
        (_, MUCH..) => MUCH_WORSE,
        (_, NOTICEABLE..) => WORSE,
        _ => LEVEL,
    }
}

fn draw_frame(area: &Area<'_>, (x, y): (i32, i32)) -> Result<()> {
    Ok(area.draw(&Rectangle::new([(x, y), (x + CELL.0 - 2, y + CELL.1 - 2)], BLACK.stroke_width(2)))?)
}

fn draw_cell(area: &Area<'_>, text: &str, colour: RGBColor, (x, y): (i32, i32)) -> Result<()> {
    area.draw(&Rectangle::new([(x, y), (x + CELL.0 - 2, y + CELL.1 - 2)], colour.filled()))?;
    write(area, text, 15, HPos::Center, (x + CELL.0 / 2, y))
}

/// Writes into the line that begins at `y`.
fn write(area: &Area<'_>, text: &str, size: u32, anchor: HPos, (x, y): (i32, i32)) -> Result<()> {
    let style = TextStyle::from(("sans-serif", size)).pos(Pos::new(anchor, VPos::Center));
    Ok(area.draw_text(text, &style, (x, y + CELL.1 / 2))?)
}

const CELL: (i32, i32) = (88, 24);
/// The room for the names of the rows.
const LEFT: i32 = 120;
/// The room for the legend.
const TOP: i32 = 3 * CELL.1;
const GAP: i32 = 24;
const WIDTH: i32 = LEFT + 11 * CELL.0 + GAP;
const TABLE_HEIGHT: i32 = 9 * CELL.1;
/// The factors between our figure and Java's at which the light and the strong colours begin.
const NOTICEABLE: f64 = 1.1;
const MUCH: f64 = 1.5;
// Okabe and Ito's sky blue and orange, which colour-blind readers can tell apart, and a tint of each.
const MUCH_BETTER: RGBColor = RGBColor(86, 180, 233);
const BETTER: RGBColor = RGBColor(180, 220, 245);
const MUCH_WORSE: RGBColor = RGBColor(230, 159, 0);
const WORSE: RGBColor = RGBColor(247, 214, 145);
const LEVEL: RGBColor = RGBColor(240, 240, 240);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_rate_is_better_and_a_higher_cost_is_worse() {
        for (ratio, of_rate, of_cost) in [
            (0.0, MUCH_WORSE, MUCH_BETTER),
            (0.5, MUCH_WORSE, MUCH_BETTER),
            (0.8, WORSE, BETTER),
            (0.95, LEVEL, LEVEL),
            (1.05, LEVEL, LEVEL),
            (1.2, BETTER, WORSE),
            (2.0, MUCH_BETTER, MUCH_WORSE),
        ] {
            assert_eq!(colour(ratio, Better::Higher), of_rate, "{ratio}");
            assert_eq!(colour(ratio, Better::Lower), of_cost, "{ratio}");
        }
    }
}
