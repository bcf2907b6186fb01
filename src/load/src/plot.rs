//! Plots latency over time or over a setting, as SVG or PNG. The latency axis is logarithmic, because the maximum is
//! far from the median.

use std::ops::Range;

use anyhow::{Context, Result, anyhow};
use plotters::prelude::*;
use plotters::style::register_font;

const WIDTH: u32 = 960;
const HEIGHT: u32 = 540;
const FONT: &str = "sans-serif";
/// Lower latencies are drawn as this one, because a logarithmic axis has no zero.
const LATENCY_MIN_MILLIS: f64 = 0.001;

const GRID: RGBColor = RGBColor(220, 220, 220);
/// Distinct for colour-blind readers, too.
const LINES: [RGBColor; 4] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(213, 94, 0),
    RGBColor(86, 180, 233),
];

#[derive(Debug)]
pub struct Chart {
    pub title: String,
    pub x_label: String,
    /// Latencies in milliseconds.
    pub series: Vec<Series>,
}

#[derive(Debug)]
pub struct Series {
    pub name: String,
    pub points: Vec<(f64, f64)>,
}

impl Chart {
    pub fn svg(&self) -> Result<String> {
        let mut svg = String::new();
        self.draw(SVGBackend::with_string(&mut svg, (WIDTH, HEIGHT)))?;
        Ok(svg)
    }

    pub fn png(&self) -> Result<Vec<u8>> {
        let mut pixels = vec![0; (WIDTH * HEIGHT * 3) as usize];
        self.draw(BitMapBackend::with_buffer(&mut pixels, (WIDTH, HEIGHT)))?;
        encode_png(&pixels).context("write the picture")
    }

    fn draw(&self, backend: impl DrawingBackend<ErrorType: 'static>) -> Result<()> {
        // The font is part of the binary, because the container image has none.
        register_font(FONT, FontStyle::Normal, dejavu::sans::regular()).map_err(|_| anyhow!("load the font"))?;
        let area = backend.into_drawing_area();
        area.fill(&WHITE)?;
        let (x_range, y_range) = self.axis_ranges();
        let mut chart = ChartBuilder::on(&area)
            .caption(&self.title, (FONT, 22))
            .margin(12)
            .margin_right(32)
            .x_label_area_size(50)
            .y_label_area_size(80)
            .build_cartesian_2d(x_range, y_range.log_scale())?;
        let rounded = |value: &f64| ((value * 1e6).round() / 1e6).to_string();
        chart
            .configure_mesh()
            .bold_line_style(GRID)
            .max_light_lines(0)
            .label_style((FONT, 17))
            .x_desc(&self.x_label)
            .x_label_formatter(&rounded)
            .y_label_formatter(&|millis| format!("{} ms", rounded(millis)))
            .draw()?;
        for (series, color) in self.series.iter().zip(LINES.into_iter().cycle()) {
            let style = color.stroke_width(2);
            chart
                .draw_series(LineSeries::new(series.clamped_points(), style))?
                .label(&series.name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
        }
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::LowerRight)
            .label_font((FONT, 17))
            .background_style(WHITE.mix(0.8))
            .border_style(GRID)
            .draw()?;
        Ok(area.present()?)
    }

    /// The latency axis spans slightly more than whole powers of ten, so that rounding drops no label at its ends.
    fn axis_ranges(&self) -> (Range<f64>, Range<f64>) {
        let points = || self.series.iter().flat_map(Series::clamped_points);
        let powers = span(points().flat_map(|(_, y)| [y.log10().floor(), y.log10().ceil()]));
        (
            span(points().map(|(x, _)| x)),
            10f64.powf(powers.start - 0.01)..10f64.powf(powers.end + 0.01),
        )
    }
}

impl Series {
    /// Leaves out the point of `--rate=inf`, which no axis can show.
    fn clamped_points(&self) -> impl Iterator<Item = (f64, f64)> {
        let finite = self.points.iter().filter(|(x, _)| x.is_finite());
        finite.map(|&(x, y)| (x, y.max(LATENCY_MIN_MILLIS)))
    }
}

/// A range from the lowest value to the highest that is never empty.
fn span(values: impl Iterator<Item = f64>) -> Range<f64> {
    let bounds = values.map(|value| (value, value));
    let (low, high) = bounds.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or_default();
    if low < high { low..high } else { low..low + 1.0 }
}

/// The encoder of plotters would add the crate `image` to the build.
fn encode_png(pixels: &[u8]) -> Result<Vec<u8>, png::EncodingError> {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, WIDTH, HEIGHT);
    encoder.set_color(png::ColorType::Rgb);
    let mut writer = encoder.write_header()?;
    writer.write_image_data(pixels)?;
    writer.finish()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(points: &[(f64, f64)]) -> Chart {
        Chart {
            title: "a < b".to_owned(),
            x_label: "seconds".to_owned(),
            series: vec![Series {
                name: "p50".to_owned(),
                points: points.to_vec(),
            }],
        }
    }

    #[test]
    fn both_formats_show_lines_and_text() {
        let chart = chart(&[(0.0, 0.5), (1.0, 20.0), (2.0, 0.7)]);
        let svg = chart.svg().unwrap();
        for text in ["a &lt; b", "0.1 ms", "10 ms", "100 ms", "#0072B2"] {
            assert!(svg.contains(text), "{text}: {svg}");
        }
        let png = chart.png().unwrap();
        let mut reader = png::Decoder::new(std::io::Cursor::new(png)).read_info().unwrap();
        let mut pixels = vec![0; reader.output_buffer_size().unwrap()];
        reader.next_frame(&mut pixels).unwrap();
        assert!(pixels.chunks(3).filter(|pixel| *pixel == [0, 114, 178]).count() > 500);
        let title_rows = &pixels[..30 * 3 * WIDTH as usize];
        assert!(title_rows.iter().any(|channel| *channel < 100));
    }

    #[test]
    fn degenerate_series_still_get_axes() {
        for points in [
            &[][..],
            &[(5.0, 0.0)],
            &[(5.0, 1.0), (5.0, 1.0)],
            &[(1.0, 2.0), (f64::INFINITY, 3.0)],
        ] {
            assert!(chart(points).svg().unwrap().contains("1 ms"), "{points:?}");
            chart(points).png().unwrap();
        }
    }
}
