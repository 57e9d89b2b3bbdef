/** Reads severities that are given as syslog's numbers, as words, or as the levels of loggers. */
'use strict'

const { warnOnce } = require('./warn.js')

/** The words that all clients understand, for each severity from 0 to 7. */
const WORDS = [
  'emergency emerg panic',
  'alert',
  'critical crit fatal',
  'error err severe',
  'warning warn',
  'notice',
  'info informational information',
  'debug trace fine',
]
/** Further words and abbreviations of loggers, which the listener knows too. */
const LOGGER_WORDS = [
  'pnc',
  'alert',
  'ftl crt fata dpanic f c',
  'erro eror fail exception e',
  'wrn w',
  'notice',
  'inf config i log http success',
  'dbg debu dbug trc trac trce vrb verbose silly finer finest d v',
]

/** The keys of OpenTelemetry's numbers, of which it has four for each of trace, debug, info, warn, error and fatal. */
const OPENTELEMETRY_KEYS = ['severity_number', 'severityNumber', 'SeverityNumber']
const OF_OPENTELEMETRY = [7, 7, 6, 4, 3, 2]
const [ERROR, NOTICE, INFO, DEBUG] = [3, 5, 6, 7]

/** @type {Map<string, number>} */
const BY_WORD = new Map()
for (const table of [WORDS, LOGGER_WORDS]) {
  table.forEach((words, severity) => words.split(' ').forEach((word) => BY_WORD.set(word, severity)))
}

/**
 * @param {string} word in any case
 * @returns {number | undefined}
 */
function severityOfWord(word) {
  return BY_WORD.get(word.trim().toLowerCase())
}

/**
 * Maps pino's levels: trace 10, debug 20, info 30, warn 40, error 50, fatal 60.
 * @param {number} level
 * @returns {number}
 */
function severityOfLevel(level) {
  if (level >= 60) return 2
  if (level >= 50) return 3
  if (level >= 40) return 4
  return level >= 30 ? 6 : 7
}

/**
 * Returns `undefined` for anything that is no severity.
 * @param {unknown} value
 * @returns {number | undefined}
 */
function severityOf(value) {
  if (typeof value === 'string' && !/^\s*\d+\s*$/.test(value)) return severityOfWord(value)
  if (!['string', 'number', 'bigint'].includes(typeof value)) return undefined
  const number = Math.floor(Number(value))
  if (number >= 0 && number <= 7) return number
  return number >= 10 && number <= 60 ? severityOfLevel(number) : undefined
}

/**
 * Reads the value of a key for the severity. Some keys have scales of their own.
 * @param {string} text
 * @param {string} key
 * @returns {number | undefined}
 */
function severityOfField(text, key) {
  const number = /^\d+$/.test(text) ? Number(text) : undefined
  if (OPENTELEMETRY_KEYS.includes(key)) return OF_OPENTELEMETRY[Math.floor(((number ?? 0) - 1) / 4)]
  // Python's levels are ten below pino's.
  if (key === 'levelno') return number === undefined ? undefined : severityOfLevel(number + 10)
  return severityOf(text)
}

/**
 * Reads Datadog's key for the severity. Any other status is an outcome, such as `fail`, `ok` or `fine`.
 * @param {string} status
 * @returns {number | undefined}
 */
function severityOfStatus(status) {
  const severity = WORDS.findIndex((words) => words.split(' ').includes(status.toLowerCase()))
  return severity < 0 || status.toLowerCase() === 'fine' ? undefined : severity
}

/**
 * Ranks a level whose name is no severity by the nearest known level that is no more urgent. Beyond the known levels
 * the result may be a guess, or missing.
 * @param {Record<string, number>} levels all levels of the logger
 * @param {number} number the level
 * @param {1 | -1} usualDirection 1 if this library gives urgent levels higher numbers
 * @returns {{ severity?: number, isGuess: boolean }}
 */
function rankLevel(levels, number, usualDirection) {
  const known = Object.entries(levels).flatMap(([label, level]) => {
    const severity = severityOfWord(label)
    return severity === undefined ? [] : [{ level, severity }]
  })
  if (known.length === 0) return { isGuess: true }
  known.sort((one, other) => one.severity - other.severity)
  const [worst, mildest] = [known[0], known[known.length - 1]]
  const direction = (worst.severity < mildest.severity && Math.sign(worst.level - mildest.level)) || usualDirection
  const below = known.find(({ level }) => (number - level) * direction >= 0)
  if (below === undefined) return mildest.severity >= INFO ? { severity: DEBUG, isGuess: false } : { isGuess: true }
  const isAboveAll = known.every(({ level }) => (number - level) * direction > 0)
  // As on pino's scale, all that lies between `info` and a warning is `info`.
  return { severity: below.severity === NOTICE ? INFO : below.severity, isGuess: isAboveAll && below.severity > ERROR }
}

/**
 * Warns, once for each label, that a level's severity is only a guess.
 * @param {string} label
 */
function warnOfLevel(label) {
  warnOnce(
    `metlog cannot tell the severity of the level \`${label}\`: ` +
      'name it after one, such as `error`, or put it between two levels that have such names'
  )
}

module.exports = {
  OPENTELEMETRY_KEYS, rankLevel, severityOf, severityOfField, severityOfLevel, severityOfStatus, severityOfWord,
  warnOfLevel,
} // prettier-ignore
