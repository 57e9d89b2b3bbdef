/**
 * Reads a logger's JSON line by the rules with which the listener reads it from a file.
 * `schemas/examples/client.records.json` holds both to the same results.
 */
'use strict'

const { OPENTELEMETRY_KEYS } = require('./severity.js')
const { DEPTH_MAX, isRecord } = require('./values.js')

/** The keys of each column. The first group with a readable value wins, and within a group the first in the line. */
const TIME_KEYS = [
  ['@timestamp', '@t'],
  ['time', 'ts', 'timestamp', 'Timestamp', 'asctime'],
  ['eventTime', 'time_iso8601', 'timeUnixNano'],
  ['t', 'date', 'datetime', 'Time', 'timeStamp', 'TimeStamp', '_time', 'log_time', 'logtime'],
]
const SEVERITY_KEYS = [
  ['log.level', '@l', 'level_name', 'levelname', 'PRIORITY'],
  [
    ...['level', 'lvl', 'severity', 'Level', 'LogLevel', 'log_level', '@level', '@fields.level'],
    ...['error_severity', 'severity_text', 'severityText', 'SeverityText'],
  ],
  [
    ...['level.name', 'level.label', 'level.levelStr', 'LEVEL_NUM', 'syslogseverity', 'syslogseverity-text'],
    ...['log.syslog.severity.code', 'log.syslog.severity.name', 'syslog.severity_label'],
  ],
  ['Severity', 'LEVEL', 'loglevel', 'logLevel', 'levelName', 'levelno', ...OPENTELEMETRY_KEYS],
]
const MESSAGE_KEYS = [['msg', '@m', 'MESSAGE'], ['message', '@message'], ['Message', 'event', 'log'], ['payload']]

/** A string, a bracket, or another value. Commas and colons tell nothing in JSON that is known to be valid. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g
/** A terminal's colour code. grep and gcc follow each colour with `K`, which clears the rest of the line. */
// eslint-disable-next-line no-control-regex
const COLOUR = /\u001b\[[\d;:]*[mK]/g
const ISO_TIME =
  /^(\d{4})[-/](\d\d)[-/](\d\d)[Tt ](\d\d:\d\d:\d\d)(?:[.,](\d+))? ?(?:Z|z|UTC|GMT|([+-]\d\d):?(\d\d)?)?$/
const HTTP_TIME = /^\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT$/
/** By the number of digits of a time since 1970: how many of them and its fraction give microseconds. */
const MICROSECOND_DIGITS = new Map([
  [9, 15],
  [10, 16],
  [12, 15],
  [13, 16],
  [15, 15],
  [16, 16],
  [18, 15],
  [19, 16],
])

/** @typedef {[key: string, value: string]} Field */

/**
 * Flattens a JSON object. Unlike `JSON.parse`, it keeps each value of a repeated key, and all digits of a number.
 * A null gives no field.
 * @param {string} line
 * @returns {Field[] | undefined} `undefined` if the line is anything else
 */
function flatten(line) {
  try {
    if (!isRecord(JSON.parse(line))) return undefined
    const tokens = line.match(TOKEN) ?? []
    /** @type {Field[]} */
    const fields = []
    let at = 1
    /** @param {string} token */
    const text = (token) => (token[0] !== '"' ? token : token.includes('\\') ? JSON.parse(token) : token.slice(1, -1))
    /** @type {(key: string, depth: number) => void} */
    const readValue = (key, depth) => {
      const token = tokens[at++]
      const end = token === '{' ? '}' : token === '[' ? ']' : undefined
      if (end === undefined) {
        if (token !== 'null') fields.push([key, text(token)])
        return
      }
      if (tokens[at] === end) fields.push([key, token + end])
      for (let index = 0; tokens[at] !== end; index += 1) {
        const inner = end === '}' ? `.${text(tokens[at++])}` : `[${index}]`
        // Below the greatest depth, values share a key, so that keys do not grow with the line.
        readValue(depth < DEPTH_MAX ? key + inner : key, depth + 1)
      }
      at += 1
    }
    while (tokens[at] !== '}') readValue(text(tokens[at++]), 0)
    return fields
  } catch {
    return undefined
  }
}

/**
 * The groups of keys for a line's severity and time. pino writes these before the application's fields, which may have
 * any name. Many loggers begin with a level's name, so such a line needs more evidence to count as pino's.
 * @param {Field[]} fields
 */
function layoutOf(fields) {
  const [first, second, third] = fields.slice(0, 3).map(([key]) => key)
  const isNumbered = ['time', 'timestamp', 'ts', 'pid'].includes(second) && /^\d+$/.test(fields[0][1])
  const isOfPino = first === 'level' && (isNumbered || (second === 'time' && third === 'pid'))
  if (!isOfPino) return { isOfPino, severityKeys: SEVERITY_KEYS, timeKeys: TIME_KEYS }
  const severityKeys = [[first], ...SEVERITY_KEYS]
  if (second !== 'pid') return { isOfPino, severityKeys, timeKeys: [[second], ...TIME_KEYS] }
  // The logger is set to write no time.
  return { isOfPino, severityKeys, timeKeys: third === 'hostname' ? [['time']] : TIME_KEYS }
}

/**
 * Removes the field that stands for a column, and returns its value.
 * @template T
 * @param {Field[]} fields
 * @param {string[][]} groups
 * @param {(text: string, key: string) => T | undefined} read
 * @param {boolean} [takesLast] whether a repeated key's last value wins, instead of its first
 * @returns {T | undefined}
 */
function take(fields, groups, read, takesLast = false) {
  for (const keys of groups) {
    /** @type {{ at: number, value: T } | undefined} */
    let found
    for (let at = 0; at < fields.length && (found === undefined || takesLast); at += 1) {
      const [key, text] = fields[at]
      const isCandidate = found === undefined ? keys.includes(key) : key === fields[found.at][0]
      const value = isCandidate ? read(text, key) : undefined
      if (value !== undefined) found = { at, value }
    }
    if (found === undefined) continue
    fields.splice(found.at, 1)
    return found.value
  }
  return undefined
}

/**
 * Reads a time as milliseconds since 1970. One without a zone is in UTC.
 * @param {string} text
 * @returns {number | undefined}
 */
function readTime(text) {
  const time = sinceEpoch(text) ?? isoTime(text) ?? (HTTP_TIME.test(text) ? Date.parse(text) : NaN)
  return time >= 0 ? time : undefined
}

/** @param {string} text seconds, milliseconds, microseconds or nanoseconds, as the number of digits tells */
function sinceEpoch(text) {
  const [, whole = '', fraction = ''] = /^(\d+)(?:\.(\d*))?$/.exec(text) ?? []
  const digits = MICROSECOND_DIGITS.get(whole.length)
  return digits && Number((whole + fraction).padEnd(digits, '0').slice(0, digits)) / 1_000
}

/** @param {string} text */
function isoTime(text) {
  const found = ISO_TIME.exec(text)
  if (found === null) return undefined
  const [, year, month, day, clock, fraction = '', hours = '+00', minutes = '00'] = found
  const date = `${year}-${month}-${day}`
  // `Date` takes the 30th of February for a day in March.
  if (new Date(date).getUTCDate() !== Number(day)) return undefined
  return Date.parse(`${date}T${clock}${hours}:${minutes}`) + Number(fraction.padEnd(6, '0').slice(0, 6)) / 1_000
}

/**
 * Names the later values of a repeated key `key#2` and so on.
 * @param {Field[]} fields
 */
function withUniqueKeys(fields) {
  /** @type {Map<string, string>} */
  const unique = new Map()
  /** @type {Map<string, number>} */
  const counts = new Map()
  for (const [key, value] of fields) {
    let name = key
    while (unique.has(name)) {
      const count = (counts.get(key) ?? 1) + 1
      counts.set(key, count)
      name = `${key}#${count}`
    }
    unique.set(name, value)
  }
  return unique
}

/**
 * Removes colour codes, which would split the words that people search for.
 * @param {string} text
 */
function withoutColours(text) {
  return text.replace(COLOUR, '')
}

module.exports = { MESSAGE_KEYS, flatten, layoutOf, readTime, take, withUniqueKeys, withoutColours }
