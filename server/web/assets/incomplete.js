// Marks the buckets of a chart that its time range cuts, whose low values would otherwise look like a fall.

/** What the server sends with a chart.
 * @typedef {{cut: [boolean, boolean], begun: number, times: number[], bucket: number, values: (number | null)[][], current: number}} Data */

/** What is used of uPlot.
 * @typedef {object} Plot
 * @property {CanvasRenderingContext2D} ctx
 * @property {{top: number, height: number}} bbox
 * @property {(value: number, scale: string, isOnCanvas: boolean) => number} valToPos */

/** For each bucket that is cut, its index and that of its neighbour.
 * @param {Data} data
 * @returns {number[][]} */
function cutBuckets({ cut: [isFirstCut, isLastCut], begun: length }) {
  if (length < 2) return length === 1 && (isFirstCut || isLastCut) ? [[0, 0]] : [];
  return [...(isFirstCut ? [[0, 1]] : []), ...(isLastCut ? [[length - 1, length - 2]] : [])];
}

/** Hatches their bars.
 * @param {Plot} plot
 * @param {Data} data
 * @param {string} background */
export function hatchBars({ ctx, bbox, valToPos }, data, background) {
  const pixel = window.devicePixelRatio;
  for (const [index] of cutBuckets(data)) {
    const [left, right] = [data.times[index], data.times[index] + 0.9 * data.bucket].map((seconds) => valToPos(seconds, "x", true));
    ctx.save();
    ctx.beginPath();
    ctx.rect(left, bbox.top, right - left, bbox.height);
    ctx.clip();
    ctx.beginPath();
    for (let x = left - bbox.height; x < right; x += 8 * pixel) {
      ctx.moveTo(x, bbox.top + bbox.height);
      ctx.lineTo(x + bbox.height, bbox.top);
    }
    Object.assign(ctx, { strokeStyle: background, lineWidth: 2 * pixel });
    ctx.stroke();
    ctx.restore();
  }
}

/** The pieces of a line that lead to such buckets, each as its left and its right point on the canvas.
 * @param {Plot} plot
 * @param {Data} data
 * @param {number} series
 * @returns {number[][][]} */
export function cutPieces({ valToPos }, data, series) {
  const values = data.values[series];
  const pieces = cutBuckets(data).filter((ends) => series < data.current && ends.every((index) => values[index] !== null));
  /** @type {(index: number) => number[]} */
  const point = (index) => [Math.round(valToPos(data.times[index], "x", true)), valToPos(values[index] ?? 0, "y", true)];
  return pieces.map((ends) => ends.sort((one, two) => one - two).map(point));
}
