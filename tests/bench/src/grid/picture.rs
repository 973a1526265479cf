//! All cells of the grid in one picture, coloured by their verdicts.

use std::path::Path;

use plotters::{
    coord::Shift,
    prelude::{DrawingArea, IntoDrawingArea, RGBColor, Rectangle, SVGBackend, WHITE},
    style::{
        Color, TextStyle,
        text_anchor::{HPos, Pos, VPos},
    },
};

use super::{
    figures::{Table, TableRow},
    row::Kind,
};
use crate::{Result, report};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Draws the tables from left to right, in as many lines as they need.
pub(super) fn draw(tables: &[Table], path: &Path) -> Result<()> {
    let area = SVGBackend::new(path, (WIDTH as u32, (3 * TABLE_HEIGHT + 20) as u32)).into_drawing_area();
    area.fill(&WHITE)?;
    let (mut x, mut y) = (LEFT, 10);
    for table in tables {
        let width = table.columns.len() as i32 * CELL.0;
        if x + width > WIDTH {
            (x, y) = (LEFT, y + TABLE_HEIGHT);
        }
        draw_table(&area, table, (x, y))?;
        x += width + GAP;
    }
    let legend = [(GOAL, "goal met"), (MET, "must met"), (MISSED, "must missed"), (UNJUDGED, "no must")];
    for (line, (colour, meaning)) in (2..).zip(legend) {
        draw_cell(&area, meaning, colour, (x + CELL.0, y + line * CELL.1))?;
    }
    Ok(area.present()?)
}

fn draw_table(area: &Area<'_>, table: &Table, (x, y): (i32, i32)) -> Result<()> {
    write(area, table.title, 19, HPos::Left, (x, y))?;
    for (column, topic) in (0..).zip(&table.columns) {
        draw_cell(area, &topic.to_string(), WHITE, (x + column * CELL.0, y + CELL.1))?;
    }
    let ours = table.rows.iter().filter(|it| it.row.kind != Kind::Java);
    for (line, TableRow { row, cells, .. }) in (2..).zip(ours) {
        let y = y + line * CELL.1;
        if x == LEFT {
            write(area, &row.to_string(), 15, HPos::Right, (x - 8, y))?;
        }
        for (column, cell) in (0..).zip(cells) {
            let value = cell.value.map_or(f64::NAN, |value| value.median);
            let colour = match cell.must() {
                None => UNJUDGED,
                Some(_) if table.goal.allows(value) => GOAL,
                Some(must) if must.allows(value) => MET,
                Some(_) => MISSED,
            };
            draw_cell(area, &report::number(value), colour, (x + column * CELL.0, y))?;
        }
    }
    Ok(())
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
const GAP: i32 = 24;
const WIDTH: i32 = LEFT + 9 * CELL.0 + 2 * GAP;
const TABLE_HEIGHT: i32 = 9 * CELL.1;
const GOAL: RGBColor = RGBColor(126, 190, 230);
const MET: RGBColor = RGBColor(208, 230, 245);
const MISSED: RGBColor = RGBColor(250, 170, 100);
const UNJUDGED: RGBColor = RGBColor(235, 235, 235);
