"""Draws the plots as SVG. Like the other images of the pages, they have a white background of their own."""

import math

import figures
from parts import ARRIVAL_P99_MS_MAX, BASELINE, CARILLON, ENDURANCE_RATE, NATS, arrival, inbox

WIDTH, HEIGHT = 760, 340
PANEL_WIDTH, LEFT, TOP, BOTTOM = 290, 56, 84, 290
INDIGO, ORANGE, GREY = "#4f46e5", "#c2410c", "#64748b"
# Lines differ in their dashes, too, for readers who see no colours.
SOLID, DASHED, DOTTED = "none", "7 4", "2 4"
TICKS_MAX = 5


def linear_ticks(highest):
    highest = highest or 1
    unit = 10 ** math.floor(math.log10(highest / TICKS_MAX))
    step = next(unit * factor for factor in (1, 2, 5, 10) if unit * factor * TICKS_MAX >= highest)
    return [step * index for index in range(math.ceil(highest / step) + 1)]


def text(x, y, content, attributes=""):
    return f'<text x="{x:.0f}" y="{y:.0f}" {attributes}>{content}</text>'


def stroke(colour, dashes):
    return f'fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"'


def panel(left, title, x_title, lines, logarithmic=False, limit=None, marks=True):
    """Each line is a colour, dashes and points."""
    points = [point for _, _, line in lines for point in line]
    x_ticks = linear_ticks(max(x for x, _ in points))
    values = [y for _, y in points] + ([limit] if limit else [])
    if logarithmic:
        lowest, highest = math.floor(math.log10(min(values))), math.floor(math.log10(max(values))) + 1
        y_ticks, scale = [10**power for power in range(lowest, highest + 1)], math.log10
    else:
        y_ticks, scale = linear_ticks(max(values)), float

    def to_x(x):
        return left + PANEL_WIDTH * x / x_ticks[-1]

    def to_y(y):
        return BOTTOM - (BOTTOM - TOP) * (scale(y) - scale(y_ticks[0])) / (scale(y_ticks[-1]) - scale(y_ticks[0]))

    centre = left + PANEL_WIDTH / 2
    shapes = [text(centre, TOP - 12, title, 'font-weight="600"'), text(centre, BOTTOM + 38, x_title)]
    for y in y_ticks:
        colour = GREY if y == limit else "#e2e8f0"
        shapes.append(f'<path d="M{left} {to_y(y):.1f}h{PANEL_WIDTH}" stroke="{colour}"/>')
        shapes.append(text(left - 6, to_y(y) + 4, f"{y:,g}", 'text-anchor="end"'))
    shapes += [text(to_x(x), BOTTOM + 18, f"{x:,g}") for x in x_ticks]
    for colour, dashes, line in lines:
        places = [(f"{to_x(x):.1f}", f"{to_y(y):.1f}") for x, y in line]
        shapes.append(f'<polyline points="{" ".join(map(",".join, places))}" {stroke(colour, dashes)}/>')
        shapes += [f'<circle cx="{x}" cy="{y}" r="2.5" fill="{colour}"/>' for x, y in places if marks]
    return shapes


def image(title, legend, shapes):
    x, keys = LEFT, []
    for name, colour, dashes in legend:
        keys += [f'<path d="M{x} 46h26" {stroke(colour, dashes)}/>', text(x + 32, 50, name, 'text-anchor="start"')]
        x += 50 + 7 * len(name)
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" width="{WIDTH}" '
            'font-family="system-ui, sans-serif" font-size="13" text-anchor="middle" fill="#1e1b4b">',
            f"<title>{title}</title>",
            f'<rect width="{WIDTH}" height="{HEIGHT}" rx="12" fill="#fff"/>',
            text(WIDTH / 2, 24, title, 'font-size="15" font-weight="600"'),
            *keys,
            *shapes,
            "</svg>\n",
        ]
    )


def over_load(results, series, system, *path):
    """The median at each rate that most rounds have tried. One round alone would show the machine's noise."""
    rounds = [{step["offered_per_s"] for step in report["steps"]} for report in results.reports(series, system)]
    rates = sorted(rate for rate in set().union(*rounds) if 2 * sum(rate in of for of in rounds) > len(rounds))
    return [(rate, value) for rate in rates if (value := results.at(series, system, rate, *path))]


def latency(results):
    curves = [
        ("Carillon, open conversation", INDIGO, SOLID, CARILLON, arrival),
        ("Carillon, inbox", INDIGO, DOTTED, CARILLON, inbox),
        ("NATS JetStream", ORANGE, DASHED, NATS, arrival),
        ("older build", GREY, SOLID, BASELINE, arrival),
    ]
    curves = [curve for curve in curves if over_load(results, "latency", *curve[3:], "p50_ms")]
    if not curves:
        return None
    shapes = []
    for left, quantile in ((LEFT, "p50"), (LEFT + WIDTH // 2, "p99")):
        lines = [
            (colour, dashes, over_load(results, "latency", system, read, f"{quantile}_ms"))
            for _, colour, dashes, system, read in curves
        ]
        shapes += panel(left, f"{quantile}, ms", "sends per second", lines, True, ARRIVAL_P99_MS_MAX)
    return image("Time from a send until a device has the message", [curve[:3] for curve in curves], shapes)


def endurance(results):
    reports = results.reports("endurance")
    if not reports or not (windows := figures.windows(reports[0])):
        return None
    shapes = []
    for left, title, read in (
        (LEFT, "ack p99, ms", lambda window: window["ack"]["p99_ms"]),
        (LEFT + WIDTH // 2, "memory of all nodes, MiB", lambda window: window["server_memory_mib"]),
    ):
        line = [(window["start_s"] / 60, read(window)) for window in windows]
        shapes += panel(left, title, "minutes", [(INDIGO, SOLID, line)])
    return image(f"Carillon at {ENDURANCE_RATE:,} sends per second", [], shapes)
