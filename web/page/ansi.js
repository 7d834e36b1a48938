// Parses terminal output into styled text segments. Supports colours, bold, dim, underline and inverse, and removes all
// other escape sequences.

/** @typedef {{ text: string, classes: string, colour?: [number, number, number], background?: [number, number, number] }} Segment */

// Matches CSI sequences, OSC and other string sequences, short escape sequences, and single control characters.
const CONTROL_SEQUENCE = /\u001b\[([0-?]*)([ -/]*[@-~])|\u001b[\]PX^_][^\u0007\u001b]*(?:\u0007|\u001b\\|$)|\u001b[ -/]*[0-~]?|\u009b[0-?]*[ -/]*[@-~]|[\u0000-\u0008\u000a-\u001f\u007f-\u009f]/g;

/**
 * Returns the last non-empty part of a line that was overwritten with carriage returns, such as a progress bar.
 * @param {string} line
 */
function applyCarriageReturns(line) {
  if (!line.includes('\r')) return line;
  return line.split('\r').findLast((part) => part !== '') ?? '';
}

/** @param {string} line @returns {Segment[]} */
export function parseAnsi(line) {
  const text = applyCarriageReturns(line);
  /** @type {Segment[]} */
  const segments = [];
  const style = { fore: '', back: '', bold: false, dim: false, underline: false, inverse: false };
  /** @type {[number, number, number] | undefined} */
  let colour;
  /** @type {[number, number, number] | undefined} */
  let background;
  const addSegment = (/** @type {string} */ text) => {
    if (!text) return;
    const [fore, back] = style.inverse ? [style.back || 'page', style.fore || 'ink'] : [style.fore, style.back];
    const classes = [
      fore && `fore-${fore}`, back && `back-${back}`, style.bold && 'bold', style.dim && 'dim', style.underline && 'under',
    ];
    const [textColour, fillColour] = style.inverse ? [background, colour] : [colour, background];
    segments.push({ text, classes: classes.filter(Boolean).join(' '), colour: textColour, background: fillColour });
  };
  let offset = 0;
  for (const match of text.matchAll(CONTROL_SEQUENCE)) {
    addSegment(text.slice(offset, match.index));
    offset = match.index + match[0].length;
    if (match[2] === 'm') {
      const codes = match[1].split(/[;:]/).map(Number);
      for (let index = 0; index < codes.length; index += 1) {
        const code = codes[index];
        if (code === 0) {
          Object.assign(style, { fore: '', back: '', bold: false, dim: false, underline: false, inverse: false });
          colour = background = undefined;
        } else if (code === 1) style.bold = true;
        else if (code === 2) style.dim = true;
        else if (code === 4) style.underline = true;
        else if (code === 7) style.inverse = true;
        else if (code === 22) style.bold = style.dim = false;
        else if (code === 24) style.underline = false;
        else if (code === 27) style.inverse = false;
        else if (code >= 30 && code <= 37) [style.fore, colour] = [String(code - 30), undefined];
        else if (code >= 90 && code <= 97) [style.fore, colour] = [String(code - 90), undefined];
        else if (code === 39) [style.fore, colour] = ['', undefined];
        else if (code >= 40 && code <= 47) [style.back, background] = [String(code - 40), undefined];
        else if (code >= 100 && code <= 107) [style.back, background] = [String(code - 100), undefined];
        else if (code === 49) [style.back, background] = ['', undefined];
        else if (code === 38 || code === 48) {
          const [value, consumed] = parseExtendedColour(codes, index + 1);
          index += consumed;
          const name = typeof value === 'number' ? String(value) : value ? 'rgb' : '';
          const rgb = typeof value === 'object' ? value : undefined;
          if (code === 38) [style.fore, colour] = [name, rgb];
          else [style.back, background] = [name, rgb];
        }
      }
    }
  }
  addSegment(text.slice(offset));
  return segments;
}

/**
 * Parses a 256-colour or RGB argument of SGR 38 or 48. Returns a palette index or an RGB colour, and the number of
 * codes that were consumed.
 * @param {number[]} codes
 * @param {number} offset
 * @returns {[number | [number, number, number] | undefined, number]}
 */
function parseExtendedColour(codes, offset) {
  if (codes[offset] === 2) {
    const part = (/** @type {number} */ index) => Math.min(255, codes[offset + index] || 0);
    return [[part(1), part(2), part(3)], 4];
  }
  const index = codes[offset + 1] || 0;
  if (codes[offset] !== 5 || index > 255) return [undefined, 2];
  if (index < 16) return [index % 8, 2];
  if (index > 231) {
    const grey = 8 + 10 * (index - 232);
    return [[grey, grey, grey], 2];
  }
  const level = (/** @type {number} */ step) => (step ? 55 + 40 * step : 0);
  const cube = index - 16;
  return [[level(Math.floor(cube / 36)), level(Math.floor(cube / 6) % 6), level(cube % 6)], 2];
}

/** @param {[number, number, number]} colour */
function relativeLuminance(colour) {
  const [red, green, blue] = colour.map((part) => {
    const fraction = part / 255;
    return fraction <= 0.04045 ? fraction / 12.92 : ((fraction + 0.055) / 1.055) ** 2.4;
  });
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
}

/**
 * Returns the WCAG contrast ratio of two colours.
 * @param {[number, number, number]} first
 * @param {[number, number, number]} second
 */
export function contrastRatio(first, second) {
  const [lighter, darker] = [relativeLuminance(first), relativeLuminance(second)].sort((a, b) => b - a);
  return (lighter + 0.05) / (darker + 0.05);
}

/**
 * Mixes a colour with black or white until its contrast with the background is at least 4.5:1, as WCAG AA requires.
 * @param {[number, number, number]} colour
 * @param {[number, number, number]} background
 * @returns {[number, number, number]}
 */
export function ensureContrast(colour, background) {
  const target = relativeLuminance(background) > 0.18 ? 0 : 255;
  let [red, green, blue] = colour;
  for (let step = 0; step < 20 && contrastRatio([red, green, blue], background) < 4.5; step += 1) {
    [red, green, blue] = [red, green, blue].map((part) => Math.round(part + (target - part) * 0.15));
  }
  return [red, green, blue];
}

/**
 * Returns the text of a line without escape sequences.
 * @param {string} line
 */
export const stripAnsi = (line) => parseAnsi(line).map((segment) => segment.text).join('');
