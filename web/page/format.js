// Formats times, durations, sizes and untrusted text for display.

// Dates are formatted without `Intl`, because initializing it takes longer than rendering a page.
const MONTHS = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec'];
/** @param {Date} time */
export const formatDay = (time) => `${time.getDate()} ${MONTHS[time.getMonth()]}`;
/** @param {number} part */
const padTwoDigits = (part) => String(part).padStart(2, '0');

/**
 * Formats an integer with thousands separators, such as `12,345`.
 * @param {number} number
 */
export const formatCount = (number) => String(number).replace(/\B(?=(\d{3})+$)/g, ',');

/** @param {number} number @param {string} singular @param {string} [plural] */
export const pluralize = (number, singular, plural = `${singular}s`) => `${formatCount(number)} ${number === 1 ? singular : plural}`;

/**
 * Formats a duration, such as `41s`, `3m 12s` or `2h 05m`. Like the command line, it rounds down.
 * @param {number} ms
 */
export function formatDuration(ms) {
  if (ms < 100) return '<0.1s';
  if (ms < 10_000) return `${(Math.floor(ms / 100) / 10).toFixed(1)}s`;
  const wholeSeconds = Math.floor(ms / 1000);
  if (wholeSeconds < 60) return `${wholeSeconds}s`;
  const [days, hours, minutes] = [Math.floor(wholeSeconds / 86400), Math.floor(wholeSeconds / 3600) % 24, Math.floor(wholeSeconds / 60) % 60];
  if (days) return `${days}d ${hours}h`;
  return hours ? `${hours}h ${padTwoDigits(minutes)}m` : `${minutes}m ${padTwoDigits(wholeSeconds % 60)}s`;
}

/**
 * Formats the difference between two durations, such as `+12s (+40%)`. Returns '' if a duration is unknown, or if the
 * difference is less than 0.1 seconds.
 * @param {number | null | undefined} beforeMs
 * @param {number | null | undefined} afterMs
 */
export function formatDurationChange(beforeMs, afterMs) {
  if (beforeMs == null || afterMs == null || Math.abs(afterMs - beforeMs) < 100) return '';
  const [sign, difference] = [afterMs < beforeMs ? '−' : '+', Math.abs(afterMs - beforeMs)];
  // A percentage of a very short duration would be misleading.
  const percent = beforeMs < 1000 ? '' : ` (${sign}${Math.floor((100 * difference) / beforeMs)}%)`;
  return `${sign}${formatDuration(difference)}${percent}`;
}

/**
 * Formats the estimated remaining time, such as `about 4 min left`.
 * @param {number} usualMs
 * @param {number} elapsedMs
 */
export function formatRemainingTime(usualMs, elapsedMs) {
  const minutes = (usualMs - elapsedMs) / 60_000;
  if (minutes <= 0) return `usually takes ${formatDuration(usualMs)}`;
  if (minutes < 1) return 'less than a minute left';
  return `about ${minutes < 90 ? `${Math.round(minutes)} min` : `${Math.round(minutes / 60)} h`} left`;
}

/**
 * Formats a relative time, such as `just now` or `4 min ago`. After 24 hours, returns the date instead.
 * @param {string} time
 * @param {number} now
 */
export function formatRelativeTime(time, now) {
  const seconds = (now - Date.parse(time)) / 1000;
  if (seconds < 10) return 'just now';
  if (seconds < 60) return `${Math.floor(seconds)} s ago`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ago`;
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h ago`;
  return formatDay(new Date(time));
}

/**
 * Formats a timestamp with its date, seconds and time zone.
 * @param {string} time
 */
export const formatExactTime = (time) => new Date(time).toLocaleString('en-GB', {
  day: 'numeric', month: 'short', year: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', timeZoneName: 'short',
});

/**
 * Formats the local time, such as `14:02`. Includes the date if it is not today.
 * @param {string} time
 */
export function formatClockTime(time) {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  const minute = `${padTwoDigits(date.getHours())}:${padTwoDigits(date.getMinutes())}`;
  return isToday ? minute : `${formatDay(date)} ${minute}`;
}

/** @param {number} bytes */
export function formatBytes(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  for (; bytes >= 1024 && unit < 4; unit += 1) bytes /= 1024;
  return `${bytes >= 10 || unit === 0 ? Math.round(bytes) : bytes.toFixed(1)} ${units[unit]}`;
}

// Control characters, invisible characters and bidirectional overrides, which can make one name look like another.
const INVISIBLE_CHARACTERS = /[\u0000-\u001f\u007f-\u009f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/**
 * Converts untrusted text to a single line, and replaces invisible characters with the replacement character.
 * @param {unknown} text
 */
export const sanitize = (text) => String(text ?? '').replace(INVISIBLE_CHARACTERS, (character) => (character === '\n' || character === '\t' ? ' ' : '\ufffd'));

/**
 * Like `sanitize`, but keeps line breaks.
 * @param {string} text
 */
export const sanitizeLines = (text) => text.split(/\r?\n/).map(sanitize).join('\n');

/**
 * Shortens the server's explanation of a wait. Removes the executor name, the approval instructions and the queue
 * position.
 * @param {string} reason
 */
export const shortenWaitReason = (reason) => sanitize(reason).replace(/^executor \S+ runs it: (Waiting: )?/, '')
  .replace(/\.? ?waits for approval.*$|\. Answer with:.*$/, '').replace(/; \d+ ahead of it in its namespace, \d+ waiting in total$/, '');

/**
 * Formats the value of a param or result. Arrays and objects are shown as JSON.
 * @param {unknown} value
 */
export const formatValue = (value) => (typeof value === 'string' ? value : JSON.stringify(value));
