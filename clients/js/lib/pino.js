/**
 * A pino transport that turns each log line into a message.
 *
 *     pino({ transport: { target: 'metlog/pino', options: { logger: 'shop' } } })
 *
 * It runs in a worker thread of pino's and has a client of its own, so `options` are those of `init`.
 */
'use strict'

const { Writable } = require('./builtins.js').stream
const { StringDecoder } = require('./builtins.js').stringDecoder
const { setImmediate: nextTurn } = require('./builtins.js').timersPromises
const { parentPort } = require('./builtins.js').workerThreads
const { Client } = require('./client.js')
const { KEYS, overEnvironment } = require('./config.js')
const { MESSAGE_KEYS, flatten, layoutOf, readTime, take, withUniqueKeys, withoutColours } = require('./json_lines.js')
const { congestion, sendRecord } = require('./records.js')
const {
  OPENTELEMETRY_KEYS, rankLevel, severityOfField, severityOfLevel, severityOfStatus, severityOfWord, warnOfLevel,
} = require('./severity.js')

/** The transport's own options, and those that pino adds. */
const OTHER_KEYS = ['loggerKey', 'levels', 'dedupe', '$context', 'pinoWillSendConfig']

/** pino's lowest level, `trace`. */
const LEVEL_MIN = 10
/** Its highest, `fatal`. */
const LEVEL_MAX = 60

/**
 * True if one of pino's lines has a level above `fatal`. pino does not tell a transport of a child logger's custom
 * levels. Other loggers count in hundreds, so such a number is believed only in a line that also has pino's `pid`.
 */
function isAboveFatal(fields) {
  const level = /^\d+$/.test(fields[0][1]) ? Number(fields[0][1]) : 0
  return level > LEVEL_MAX && (level < 100 || fields.some(([key]) => key === 'pid'))
}

/** A level's severity: by its name, else by pino's scale if the other levels follow that, else by its neighbours. */
function rankOf(label, number, levels) {
  const severity = severityOfWord(label)
  if (severity !== undefined) return { severity }
  const isOnScale = ([name, level]) => [undefined, severityOfLevel(level)].includes(severityOfWord(name))
  const followsScale = number >= LEVEL_MIN && Object.entries(levels).every(isOnScale)
  return followsScale ? { severity: severityOfLevel(number) } : rankLevel(levels, number, 1)
}

/** Turns lines into records, with what is known of the logger's settings. */
class Reader {
  constructor({ loggerKey, levels }, settings) {
    // A line does not tell pino's option `name` from a field of that name, so it is the last resort.
    this.loggerKey = loggerKey ?? (settings.logger === '' ? 'name' : undefined)
    this.hostname = settings.hostname
    this.messageKeys = MESSAGE_KEYS
    /** The logger's own levels, by label and by number. */
    this.levels = new Map()
    this.addLevels(levels)
  }

  configure({ levels, messageKey }) {
    this.addLevels(levels?.values)
    if (typeof messageKey === 'string') this.messageKeys = [[messageKey], ...MESSAGE_KEYS]
  }

  addLevels(levels) {
    for (const [label, number] of Object.entries(levels ?? {})) {
      const level = { label, ...rankOf(label, number, levels) }
      this.levels.set(label.toLowerCase(), level).set(String(number), level)
    }
  }

  /** The severity of one of the logger's own levels. */
  ofLevel(level) {
    if (level?.isGuess) warnOfLevel(level.label)
    return level?.severity
  }

  takeSeverity(fields, keys, isOfPino) {
    if (isOfPino && !this.levels.has(fields[0][1]) && isAboveFatal(fields)) {
      fields.shift()
      return severityOfLevel(LEVEL_MAX)
    }
    const severity = take(fields, keys, (text, key) => {
      const hasOwnScale = key === 'levelno' || OPENTELEMETRY_KEYS.includes(key)
      const level = hasOwnScale ? undefined : this.levels.get(text.toLowerCase())
      return level === undefined ? severityOfField(text, key) : this.ofLevel(level)
    })
    if (severity !== undefined) return severity
    // A status may mean more than a severity, so it stays a field.
    const [, status = ''] = fields.find(([key]) => key === 'status') ?? []
    const level = this.levels.get(status.toLowerCase())
    return level?.label.toLowerCase() === status.toLowerCase() ? this.ofLevel(level) : severityOfStatus(status)
  }

  read(line) {
    const fields = flatten(line)
    if (fields === undefined) return { payload: withoutColours(line), fields: new Map() }
    const { isOfPino, severityKeys, timeKeys } = layoutOf(fields)
    const severity = this.takeSeverity(fields, severityKeys, isOfPino)
    const timestamp = take(fields, timeKeys, readTime)
    // An empty `msg` says nothing, so another key or the whole line is the message.
    const readMessage = (text, key) => (key === 'msg' && text === '' ? undefined : text)
    // pino writes its text last, after any field of the application that has the same key.
    const message = take(fields, this.messageKeys, readMessage, isOfPino)
    const payload = message ?? line
    const logger = take(fields, [[this.loggerKey]], (text) => text)
    take(fields, [['hostname']], (text) => text === this.hostname || undefined)
    const unique = withUniqueKeys(fields)
    // The application's own fields are shown first.
    const pid = unique.get('pid')
    if (unique.delete('pid')) unique.set('pid', pid)
    return { payload, severity, timestamp, logger, fields: unique }
  }
}

/** An unknown option may be one that a later pino adds, so it must not end the application. */
function clientOptions(given) {
  for (const key of Object.keys(given).filter((one) => !KEYS.includes(one) && !OTHER_KEYS.includes(one))) {
    process.emitWarning(`metlog/pino ignores the option \`${key}\``)
  }
  return overEnvironment(Object.fromEntries(Object.entries(given).filter(([key]) => KEYS.includes(key))))
}

/** Gives the event loop a whole turn to deliver pino's settings, which it posts before it writes its first line. */
async function pendingMessages() {
  await nextTurn()
  await nextTurn()
}

module.exports = function transport(given = {}) {
  const client = new Client({ ...clientOptions(given), statsd: false })
  const reader = new Reader(given, client.settings)
  const onMessage = (message) => message?.code === 'PINO_CONFIG' && reader.configure(message.config)
  parentPort?.on('message', onMessage)
  const decoder = new StringDecoder()
  let rest = ''
  let isFirst = true
  const send = async (lines) => {
    if (isFirst) await pendingMessages()
    isFirst = false
    for (const line of lines) {
      if (line.trim() === '') continue
      sendRecord(client, reader.read(line.endsWith('\r') ? line.slice(0, -1) : line))
      const wait = congestion(client)
      if (wait !== undefined) await wait
    }
  }
  return new Writable({
    autoDestroy: true,
    write(chunk, _encoding, done) {
      const lines = (rest + decoder.write(chunk)).split('\n')
      rest = lines.pop()
      send(lines).then(() => done(), done)
    },
    final(done) {
      parentPort?.off('message', onMessage)
      send([rest])
        .then(() => client.close())
        .then(() => done(), done)
    },
  })
}
