// Formats the command lines that the page offers to copy.

/**
 * Quotes an argument for a POSIX shell if necessary. A `#` only starts a comment at the beginning of a word.
 * @param {string} text
 */
export const quoteArgument = (text) => (/^[\w./:-][\w./:#-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/**
 * Returns a command line for a run of this cluster. It uses a name such as `shop/ci#5` if the run has one.
 * @param {string[]} words the command, such as `['runs', 'reproduce']`
 * @param {import('./api.js').Run} run
 * @param {string} [task]
 */
export function formatRunCommand(words, { id, repository, pipelineName, number }, task) {
  const name = repository && number ? `${repository}/${pipelineName}#${number}` : id;
  return ['tenon', ...words, name, ...(task ? ['--task', task] : []), '--server', location.origin].map(quoteArgument).join(' ');
}
