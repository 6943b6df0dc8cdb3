// A time series chart, drawn by uPlot. Its colors come from the style sheet.

import { find, h, render } from '../lib/dom.js';
import * as format from '../lib/format.js';
import uPlot from '../vendor/uplot/uPlot.esm.js';

/**
 * @typedef {object} Series
 * @property {string} name
 * @property {(number | null)[]} values
 * @property {import('./parts.js').Tone} tone
 * @property {'area' | 'dashed' | 'bars'} shape
 *
 * @typedef {object} Chart
 * @property {string} description What a screen reader says in place of the picture.
 * @property {number[]} times In milliseconds, ascending.
 * @property {Series[]} series
 * @property {string} [zone] The time zone of the axis, if it is not the browser's.
 */

const HEIGHT = 250;

class TimeChart extends HTMLElement {
  /** @type {Chart} */
  #chart = { description: '', times: [], series: [] };
  /** @type {uPlot | undefined} */
  #plot;
  #canvas = document.createElement('div');
  #legend = document.createElement('div');
  #resizes = new ResizeObserver(() => this.#draw());

  connectedCallback() {
    this.#legend.className = 'legend';
    this.#canvas.className = 'plot';
    this.#canvas.role = 'img';
    this.replaceChildren(this.#legend, this.#canvas);
    this.#resizes.observe(this.#canvas);
  }

  disconnectedCallback() {
    this.#resizes.disconnect();
    this.#plot?.destroy();
    this.#plot = undefined;
  }

  /** @param {Chart} chart */
  show(chart) {
    this.#chart = chart;
    if (this.isConnected) this.#draw();
  }

  #draw() {
    const { description, times, series } = this.#chart;
    this.#canvas.ariaLabel = description;
    this.#drawLegend();
    /** @type {uPlot.AlignedData} */
    const data = [times.map((ms) => ms / 1000), ...series.map(({ values }) => values)];
    const size = { width: this.#canvas.clientWidth, height: HEIGHT };
    this.#plot ??= new uPlot({ ...this.#options(), ...size }, data, this.#canvas);
    if (this.#plot.width !== size.width) this.#plot.setSize(size);
    this.#plot.setData(data);
  }

  /** The legend also shows the values under the pointer. */
  #drawLegend() {
    const { times, series, zone } = this.#chart;
    const index = this.#plot?.cursor.idx ?? -1;
    const entries = series.map(({ name, values, tone, shape }) => {
      const value = values[index];
      return h('span', {}, h('i', { class: `${tone} ${shape}` }), name, typeof value === 'number' && h('b', {}, format.number(value)));
    });
    render(this.#legend, entries, index in times && h('time', {}, format.dateTime(times[index], zone)));
  }

  /** @returns {Omit<uPlot.Options, 'width' | 'height'>} */
  #options() {
    const { series, zone } = this.#chart;
    const style = () => getComputedStyle(this);
    /** @type {uPlot.Axis} */
    const axis = { stroke: () => style().color, font: `12px ${style().fontFamily}`, ticks: { show: false } };
    /** @type {(plot: uPlot, seconds: number[], axis: number, space: number, step: number) => string[]} */
    const timeLabels = (_plot, seconds, _axis, _space, step) => {
      const withinDay = step * 1000 < format.MINUTE_MS ? format.clockWithSeconds : format.clock;
      return seconds.map((second) => (step * 1000 < format.DAY_MS ? withinDay : format.day)(second * 1000, zone));
    };
    return {
      legend: { show: false },
      padding: [12, 20, 0, 0],
      cursor: { y: false, drag: { x: false, y: false }, points: { show: false } },
      tzDate: (seconds) => (zone ? uPlot.tzDate(new Date(seconds * 1000), zone) : new Date(seconds * 1000)),
      scales: { y: { range: (_plot, _min, max) => [0, (max || 1) * 1.08] } },
      hooks: { setCursor: [() => this.#drawLegend()] },
      axes: [
        { ...axis, grid: { show: false }, size: 32, space: 90, values: timeLabels },
        {
          ...axis,
          grid: { stroke: () => style().borderTopColor, width: 1 },
          size: 52,
          space: 44,
          values: (_plot, values) => values.map(format.compact),
        },
      ],
      series: [{}, ...series.map(({ shape }, index) => this.#seriesOptions(shape, index))],
    };
  }

  /**
   * @param {Series['shape']} shape
   * @param {number} index
   * @returns {uPlot.Series}
   */
  #seriesOptions(shape, index) {
    const stroke = () => getComputedStyle(find('i', this.#legend.children[index])).color;
    const common = { stroke, points: { show: false } };
    if (shape === 'dashed') return { ...common, width: 1.5, dash: [5, 5], spanGaps: true };
    if (shape === 'bars') return { ...common, width: 0, fill: stroke, paths: uPlot.paths.bars?.({ size: [0.7, 28] }) };
    return { ...common, width: 2, fill: () => stroke().replace(')', ', 0.12)') };
  }
}

customElements.define('time-chart', TimeChart);

/** @param {Chart} settings */
export function chart(settings) {
  // uPlot cannot change its series, so a chart with other series is a new element.
  const key = JSON.stringify([settings.zone, settings.series.map(({ name, shape }) => [name, shape])]);
  return h('time-chart', { key, update: (/** @type {TimeChart} */ element) => element.show(settings) });
}
