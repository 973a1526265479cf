//! Writing the report, and the progress bar.

use std::io::{self, IsTerminal as _, Stdout, Write as _};

use indicatif::ProgressBar;

use super::{
    buffer::{BufferedOutput, ReportBuffer},
    summary::RunEnd,
};
use crate::output::{OutputFormat, json, log::StderrLog, progress, stderr};

/// Writes the lines of a report.
#[derive(Debug)]
pub(crate) struct Printer {
    format: OutputFormat,
    out: Stdout,
    progress: ProgressBar,
    /// The first error of standard output.
    error: Option<io::Error>,
}

impl Printer {
    /// `expected` is the number of messages, if it is known.
    pub(crate) fn new(format: OutputFormat, expected: Option<u64>, log: StderrLog) -> Self {
        // On a terminal, the lines of JSON would tear the bar.
        let is_alone = format == OutputFormat::Text || !io::stdout().is_terminal();
        Self {
            format,
            out: io::stdout(),
            progress: if is_alone { progress::bar(expected, log) } else { ProgressBar::hidden() },
            error: None,
        }
    }

    /// Writes the buffered lines of `report`.
    pub(crate) fn write(&mut self, report: &ReportBuffer) {
        let (BufferedOutput { lines, remarks }, ended) = report.take();
        self.progress.set_position(ended);
        remarks.iter().for_each(|remark| self.remark(remark));
        self.put(&lines);
        if self.has_failed() {
            report.discard_lines();
        }
        report.written();
    }

    /// Whether standard output cannot be written any more, for example because its reader has closed it.
    pub(crate) const fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// Writes a remark about the run to standard error.
    pub(crate) fn remark(&self, text: &str) {
        self.progress.suspend(|| stderr::print(text));
    }

    /// Writes the rest of the report and the summary. Returns the number of failed sends, or the error of
    /// standard output; the summary goes to standard error then.
    pub(crate) fn finish(mut self, report: &ReportBuffer, end: RunEnd) -> io::Result<u64> {
        self.write(report);
        self.progress.finish_and_clear();
        let summary = report.summary(end);
        match self.format {
            OutputFormat::Json => self.put(&json::line(&summary)),
            OutputFormat::Text => self.put(format!("{summary}\n").as_bytes()),
        }
        match self.error {
            None => Ok(summary.failures()),
            Some(error) => {
                // A reader that has closed the pipe needs no summary. After any other error, such as a full
                // disk, the user must still learn what was sent.
                if error.kind() != io::ErrorKind::BrokenPipe {
                    stderr::print(&summary.to_string());
                }
                Err(error)
            }
        }
    }

    /// Writes to standard output. After the first error nothing more is written, since a gap would not be
    /// noticed.
    fn put(&mut self, bytes: &[u8]) {
        if self.error.is_none() && !bytes.is_empty() {
            self.error = self.out.write_all(bytes).and_then(|()| self.out.flush()).err();
        }
    }
}
