// Charts over time: uPlot in the place of what the server has drawn, from the numbers that the server sent with it.
import { narrow, onServer } from "./address.js";
import { create } from "./elements.js";
import { cutPieces, hatchBars } from "./incomplete.js";
import { onAxis, withUnit } from "./number.js";
import { offset, readable, zone } from "./time.js";

/** A drag shorter than this is a click. */
const DRAG_MIN_PX = 6;
/** The length that the server gives to buckets of a month. */
const MONTH_SECONDS = 2_629_746;
/** The distances between the ticks of an axis of whole numbers, on which 2.5 would mean nothing. */
const WHOLE_STEPS = [...Array(20).keys()].flatMap((power) => [1, 2, 5].map((step) => step * 10 ** power));
/** Those of an axis of bytes, whose ticks are then round in KiB, MiB and GiB. */
const BYTE_STEPS = [...Array(57).keys()].map((power) => 2 ** (power - 6));

/** What all charts of the page mark, the latest first.
 * @type {{at: number, service: string, label: string}[]} */
let deploys = [];

/** Marks these deploys on every chart.
 * @param {typeof deploys} found */
export function markDeploys(found) {
  deploys = found;
  document.dispatchEvent(new Event("metlog:deploys"));
}

/** A colour of the style sheet as it is now. Canvas knows no variables. */
function colour(name) {
  const probe = document.createElement("span");
  probe.style.color = `var(${name})`;
  document.body.append(probe);
  const value = getComputedStyle(probe).color;
  probe.remove();
  return value;
}

const faint = (rgb, share) => rgb.replace(/^rgb\((.*)\)$/, (_, parts) => `rgb(${parts.replaceAll(",", " ")} / ${share})`);

/** True for a series that is drawn as bars. That of an earlier period is always a line. */
const isBar = (data, at) => data.stack && at < data.current;

/** Shades the times at which an alert would have fired. */
function drawFiring({ ctx, bbox, valToPos }, { firing }) {
  ctx.save();
  ctx.fillStyle = faint(colour("--bad"), 0.14);
  for (const period of firing) {
    const [left, right] = period.map((seconds) => Math.min(Math.max(valToPos(seconds, "x", true), bbox.left), bbox.left + bbox.width));
    const width = Math.max(right - left, 3);
    ctx.fillRect(right - width, bbox.top, width, bbox.height);
  }
  ctx.restore();
}

/** The thresholds of a chart and of its alert, each with its colour. */
const thresholds = ({ threshold, levels }) => [...levels, ...(threshold === null ? [] : [[threshold, "bad"]])];

function drawDashed(ctx, name, from, to) {
  ctx.save();
  ctx.strokeStyle = colour(name);
  ctx.lineWidth = 1.5 * uPlot.pxRatio;
  ctx.setLineDash([6 * uPlot.pxRatio, 4 * uPlot.pxRatio]);
  ctx.beginPath();
  ctx.moveTo(...from);
  ctx.lineTo(...to);
  ctx.stroke();
  ctx.restore();
}

/** Dashes the pieces of lines that lead to an incomplete bucket, where the lines themselves have a gap. */
function dashEnds(plot, data) {
  for (const [nth, at] of drawingOrder(data).entries()) {
    for (const [from, to] of plot.series[nth + 1].show ? cutPieces(plot, data, at) : []) drawDashed(plot.ctx, `--${data.colours[at]}`, from, to);
  }
}

/** Draws the thresholds across the chart. */
function drawThresholds({ ctx, bbox, valToPos }, data) {
  for (const [value, name] of thresholds(data)) {
    const y = Math.round(valToPos(value, "y", true));
    drawDashed(ctx, `--${name}`, [bbox.left, y], [bbox.left + bbox.width, y]);
  }
}

/** Draws a line at each deploy, with its name above the chart where there is room. Returns the names of all in sight. */
function drawDeploys({ ctx, bbox, valToPos }) {
  const placed = deploys.map((deploy) => ({ x: Math.round(valToPos(deploy.at, "x", true)), name: `${deploy.service} ${deploy.label}` }));
  const shown = placed.filter(({ x }) => x >= bbox.left && x <= bbox.left + bbox.width).reverse();
  let free = 0;
  ctx.save();
  Object.assign(ctx, { font: `${11 * uPlot.pxRatio}px system-ui, sans-serif`, fillStyle: colour("--ink"), textAlign: "left", textBaseline: "bottom" });
  for (const { x, name } of shown) {
    drawDashed(ctx, "--soft", [x, bbox.top], [x, bbox.top + bbox.height]);
    const { width } = ctx.measureText(name);
    const left = Math.max(Math.min(x - width / 2, ctx.canvas.width - width), 0);
    if (left < free) continue;
    ctx.fillText(name, left, bbox.top - 2 * uPlot.pxRatio);
    free = left + width + 8 * uPlot.pxRatio;
  }
  ctx.restore();
  return shown.map(({ name }) => name);
}

/** The indices of the values between two gaps, which get a dot. */
const isolated = (values) => [...values.keys()].filter((at) => values[at] != null && values[at - 1] == null && values[at + 1] == null);

/** The values of a line, without the gaps of up to `reach` seconds. uPlot breaks a line at null, but not at undefined.
 * @param {(number | null)[]} values
 * @param {number[]} times
 * @param {number} reach */
function joined(values, times, reach) {
  const drawn = [...values];
  const present = [...values.keys()].filter((at) => values[at] != null);
  for (const [nth, end] of present.slice(1).entries()) {
    if (times[end] - times[present[nth]] <= reach) drawn.fill(undefined, present[nth] + 1, end);
  }
  return drawn;
}

/** Each of the first `count` series on top of those before it. */
function stacked(values, count) {
  const sums = [];
  const onTop = (series) => series.map((value, at) => (sums[at] = (sums[at] ?? 0) + (value ?? 0)));
  return values.map((series, at) => (at < count ? onTop(series) : series));
}

/** The time range, widened so that the first bucket and the last bar are not clipped. */
function extent({ range: [from, to], times, stack, bucket }) {
  return [Math.min(from, times[0]), Math.max(to, times.at(-1) + (stack ? bucket : 0))];
}

/** The end of a bucket, in seconds. Months differ in length, and so do days when the clocks change.
 * @param {{times: number[], bucket: number}} data
 * @param {number} index */
function endOf({ times, bucket }, index) {
  const gap = times[index + 1] - times[index];
  if (gap > 0.9 * bucket && gap < 1.15 * bucket) return times[index + 1];
  const start = times[index];
  if (bucket === MONTH_SECONDS) {
    const local = new Date((start + offset(start)) * 1000);
    const next = Date.UTC(local.getUTCFullYear(), local.getUTCMonth() + 1) / 1000;
    return next - offset(next);
  }
  const isLocalDays = bucket % 86_400 === 0 && (start + offset(start)) % 86_400 === 0;
  return start + bucket + (isLocalDays ? offset(start) - offset(start + bucket) : 0);
}

/** The URL of some rows, narrowed to one bucket.
 * @param {string} link
 * @param {{times: number[], bucket: number}} data
 * @param {number} index */
function narrowed(link, data, index) {
  const address = onServer(link);
  narrow(address, Math.floor(data.times[index] * 1000), Math.ceil(endOf(data, index) * 1000));
  return address.href;
}

/** The series under the pointer: the part of a bar that it is in, or the nearest line. -1 above a bar.
 * @param {{names: string[], current: number, stack: boolean}} data
 * @param {any} plot
 * @param {number} index */
function pointedAt(data, plot, index) {
  const pointed = plot.posToVal(plot.cursor.top, "y");
  const points = data.names.slice(0, data.current).map((_, at) => ({ at, value: plot.data[plot.metlogOrder[at]][index] }))
    .filter(({ at, value }) => value != null && plot.series[plot.metlogOrder[at]].show);
  if (data.stack) return points.find(({ value }) => value >= pointed)?.at ?? -1;
  return points.sort((one, two) => Math.abs(one.value - pointed) - Math.abs(two.value - pointed))[0]?.at ?? -1;
}

/** Makes the points of a chart, and the numbers in its table, lead to their rows.
 * @param {HTMLElement} figure
 * @param {any} data
 * @param {any} plot */
function lead(figure, data, plot) {
  const all = figure.querySelector("a.behind")?.href;
  if (!all) return;
  plot.over.classList.add("leads");
  let pressed = 0;
  plot.over.addEventListener("mousedown", (event) => { pressed = event.clientX; });
  plot.over.addEventListener("mouseup", (event) => {
    const index = plot.cursor.idxs[0];
    if (event.button !== 0 || index == null || Math.abs(event.clientX - pressed) >= DRAG_MIN_PX) return;
    const address = narrowed(data.links[pointedAt(data, plot, index)] ?? all, data, index);
    if (event.ctrlKey || event.metaKey) window.open(address);
    else location.assign(address);
  });
  figure.querySelector(".numbers").addEventListener("toggle", () => {
    // The table has the newest bucket first.
    for (const [back, row] of figure.querySelectorAll(".numbers tbody tr").entries()) {
      for (const [at, cell] of [...row.cells].slice(0, data.current + 1).entries()) {
        if (cell.querySelector(".null")) continue;
        const href = narrowed(data.links[at - 1] ?? all, data, data.times.length - 1 - back);
        cell.append(create("a", { href }, ...cell.childNodes));
      }
    }
  }, { once: true });
}

/** Labels of the time axis: the day where it begins, and as much of the time as the distance of ticks needs. */
function ticks(plot, splits, axis, space, distance) {
  let day = "";
  return splits.map((seconds) => {
    const text = readable(new Date(seconds * 1000).toISOString().replace(/\.000Z$/, "Z"));
    const [date, time] = [text.slice(0, 10), text.slice(11)];
    if (distance >= 86400) return date.slice(5);
    const label = distance >= 60 ? time.slice(0, 5) : time;
    const isNew = date !== day;
    day = date;
    return isNew ? `${label}\n${date}` : label;
  });
}

/** Long names without their middle, except those that would then read alike.
 * @param {string[]} names */
function shortened(names) {
  const cut = names.map((name) => name.replace(/^(.{14}).{2,}(.{30})$/u, "$1…$2"));
  return cut.map((name, at) => (cut.indexOf(name) === cut.lastIndexOf(name) ? name : names[at]));
}

function tooltip(data, shownValues) {
  const tip = create("div", { className: "tip", hidden: true });
  const draw = (plot) => {
    const { idxs, left, top } = plot.cursor;
    const idx = idxs?.[0];
    // The other charts follow with their cursors only.
    tip.hidden = idx == null || left < 0 || !plot.over.matches(":hover");
    if (tip.hidden) return;
    const head = create("strong", {}, readable(new Date(data.times[idx] * 1000).toISOString().replace(/\.000Z$/, "Z")));
    const lines = shortened(data.names).map((name, at) => ({ name, at, value: shownValues[at][idx] }))
      .filter(({ value, at }) => value != null && plot.series[plot.metlogOrder[at]].show);
    if (data.stack) lines.reverse();
    tip.replaceChildren(head, ...lines.slice(0, 12).map(({ name, at, value }) => {
      const label = create("span", {}, create("i", {}), name);
      return create("div", { className: data.colours[at] }, label, create("span", {}, withUnit(value, data.unit)));
    }));
    for (const { service, label } of deploys.filter(({ at }) => Math.abs(plot.valToPos(at, "x") - left) < DRAG_MIN_PX).slice(0, 5)) {
      tip.append(create("div", {}, `Deploy: ${service} ${label}`));
    }
    if (plot.over.classList.contains("leads")) {
      const name = data.links.length > 0 && shortened(data.names)[pointedAt(data, plot, idx)];
      tip.append(create("div", { className: "note" }, `Click for the rows${name ? ` of ${name}` : ""}`));
    }
    const width = plot.over.clientWidth;
    tip.style.left = left > width / 2 ? "" : `${plot.over.offsetLeft + left + 14}px`;
    tip.style.right = left > width / 2 ? `${width - left + 14}px` : "";
    tip.style.top = `${Math.max(0, Math.min(top, tip.parentElement.clientHeight - tip.offsetHeight))}px`;
  };
  return { tip, draw };
}

/** The series in the order in which they are drawn. A bar that lies above comes first, so that those below cover it. */
function drawingOrder(data) {
  const all = [...data.names.keys()];
  return [...all.filter((at) => isBar(data, at)).reverse(), ...all.filter((at) => !isBar(data, at))];
}

/** Stacks only the series that are shown, so that no bar stands on a hidden one. */
function restack(data, plot) {
  const shown = data.values.map((values, at) => (plot.series[plot.metlogOrder[at]].show ? values : values.map(() => 0)));
  const values = stacked(shown, data.current);
  plot.setData([data.times, ...drawingOrder(data).map((at) => values[at])]);
}

/** A click shows a series alone, and the next click all again. With Ctrl or Shift, a click hides or adds the series. */
function legend(figure, data, plot) {
  const items = [...figure.querySelectorAll(".legend li")];
  for (const item of items) {
    const button = create("button", { type: "button", ariaPressed: "true" }, item.textContent);
    button.addEventListener("click", ({ ctrlKey, metaKey, shiftKey }) => {
      const shown = items.filter((other) => !other.classList.contains("off"));
      const isAlone = shown.length === 1 && shown[0] === item;
      for (const [at, other] of items.entries()) {
        const show = ctrlKey || metaKey || shiftKey ? shown.includes(other) !== (other === item) : isAlone || other === item;
        plot.setSeries(plot.metlogOrder[at], { show });
        other.classList.toggle("off", !show);
        other.firstChild.setAttribute("aria-pressed", String(show));
      }
      if (data.stack) restack(data, plot);
    });
    item.replaceChildren(button);
  }
}

/** Puts a chart in the place of what the server has drawn.
 * @param {HTMLElement} figure
 * @param {(from: number, to: number) => void} choose Called with a range in seconds that was dragged on it. */
export function chart(figure, choose) {
  const data = JSON.parse(figure.dataset.chart);
  const place = figure.querySelector(".plot");
  const values = data.stack ? stacked(data.values, data.current) : data.values.map((line, at) => joined(line, data.times, data.reach[at]));
  const order = drawingOrder(data);
  const { tip, draw } = tooltip(data, data.values);
  // Left to itself, uPlot makes a bar as wide as the distance to the next, however many empty buckets lie between.
  const disp = { x0: { unit: 1, values: () => data.times }, size: { unit: 1, values: () => [0.9 * data.bucket] } };
  const bars = data.stack ? uPlot.paths.bars({ disp, align: 1 }) : undefined;
  // A bar lies to the right of its time, so the nearest time may be that of the next bar.
  const barAt = (_, series, nearest, seconds) => {
    const isIn = (index) => data.times[index] <= seconds && seconds < endOf(data, index);
    return [nearest, nearest - 1].find(isIn) ?? nearest;
  };
  const isLonely = (at) => data.values[at].filter((value) => value != null).length < 40;
  const series = order.map((at) => ({
    label: data.names[at],
    stroke: () => colour(isBar(data, at) ? "--card" : data.stack ? "--ink" : `--${data.colours[at]}`),
    dash: at >= data.current ? [4, 4] : undefined,
    fill: isBar(data, at) ? () => colour(`--${data.colours[at]}`) : () => (data.names.length === 1 ? faint(colour(`--${data.colours[at]}`), 0.12) : undefined),
    width: isBar(data, at) ? 0 : 1.5,
    alpha: at >= data.current ? 0.6 : 1,
    paths: isBar(data, at) ? bars : undefined,
    gaps: (plot, _, __, ___, gaps) => [...gaps, ...cutPieces(plot, data, at).map(([[left], [right]]) => [left, right])].sort(([one], [two]) => one - two),
    points: {
      show: !data.stack && isLonely(at),
      filter: (_, __, show) => (show || data.stack ? null : isolated(data.values[at])),
      size: 4,
      fill: () => colour(`--${data.colours[at]}`),
    },
  }));
  const axis = () => ({
    stroke: () => colour("--soft"),
    grid: { stroke: () => colour("--line"), width: 1 },
    ticks: { stroke: () => colour("--line"), width: 1, size: 4 },
    font: "11px system-ui, sans-serif",
  });
  const isCounted = data.unit === "" && data.values.flat().every((value) => Number.isInteger(value ?? 0));
  // With at most eight ticks, none needs more than three digits.
  const ofBytes = { size: 76, incrs: BYTE_STEPS, space: (_, __, ___, ____, height) => Math.max(24, height / 8) };
  const steps = data.unit.startsWith("bytes") ? ofBytes : isCounted && { incrs: WHOLE_STEPS };
  const options = {
    width: place.clientWidth,
    height: place.clientHeight,
    tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), zone() === "utc" ? "Etc/UTC" : zone()),
    scales: {
      x: data.range ? { range: () => extent(data) } : {},
      y: {
        range: (_, low, high) => {
          const limits = thresholds(data).map(([value]) => value);
          const top = Math.max(high ?? 1, ...limits);
          return [Math.min(0, low ?? 0, ...limits), top > 0 ? top * 1.08 : 1];
        },
      },
    },
    axes: [
      { ...axis(), size: 36, gap: 2, space: 90, values: ticks },
      { ...axis(), size: 56, ...steps, values: (_, ticks) => ticks.map((tick) => onAxis(tick, data.unit)) },
    ],
    padding: [14, null, 0, null],
    series: [{}, ...series],
    cursor: { drag: { x: true, y: false, setScale: false }, points: { size: data.stack ? 0 : 6 }, sync: { key: "time" }, ...(data.stack && { dataIdx: barAt }) },
    legend: { show: false },
    hooks: {
      drawAxes: [(plot) => drawFiring(plot, data)],
      draw: [(plot) => (data.stack ? hatchBars(plot, data, colour("--card")) : dashEnds(plot, data)), (plot) => drawThresholds(plot, data), (plot) => { figure.dataset.marked = drawDeploys(plot).join(", "); }],
      setCursor: [draw],
      setSelect: [(plot) => {
        const { left, width } = plot.select;
        if (width < DRAG_MIN_PX || !place.isConnected) return;
        const at = (px) => plot.posToVal(px, "x");
        choose(at(left), at(left + width));
      }],
    },
  };
  place.replaceChildren();
  const plot = new uPlot(options, [data.times, ...order.map((at) => values[at])], place);
  plot.metlogOrder = data.names.map((_, at) => order.indexOf(at) + 1);
  figure.metlogPlot = plot;
  place.append(tip);
  legend(figure, data, plot);
  lead(figure, data, plot);
  const removed = new AbortController();
  new ResizeObserver((_, observer) => {
    if (place.isConnected) {
      plot.setSize({ width: place.clientWidth, height: place.clientHeight });
      return;
    }
    // A chart replaced by a refresh would otherwise stay in memory and keep receiving its successor's drags.
    observer.disconnect();
    removed.abort();
    plot.destroy();
  }).observe(place);
  // Bars keep their colour with their paths, so those are built again.
  const again = () => plot.redraw(true, false);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", again, { signal: removed.signal });
  document.addEventListener("metlog:theme", again, { signal: removed.signal });
  document.addEventListener("metlog:deploys", () => plot.redraw(false, false), { signal: removed.signal });
}
