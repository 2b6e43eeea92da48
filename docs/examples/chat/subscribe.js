// Just enough MQTT 5 for one subscription to a stream at QoS 0. An application would use a library such as MQTT.js.

const [CONNECT, CONNACK, PUBLISH, SUBSCRIBE, SUBACK, PINGREQ] = [0x10, 0x20, 0x30, 0x82, 0x90, 0xc0]
const USER_PROPERTY = 0x26
/** Payload format and expiry. The other properties of these messages begin with their length. */
const PROPERTY_BYTES = { 0x01: 1, 0x02: 4 }
const KEEP_ALIVE_SECS = 120

const varint = (number) => number < 128 ? [number] : [number & 127 | 128, ...varint(number >> 7)]
const sized = (...bytes) => [...varint(bytes.length), ...bytes]
const decode = (bytes) => new TextDecoder().decode(bytes)

function string (text) {
  const bytes = new TextEncoder().encode(text)
  return [bytes.length >> 8, bytes.length & 255, ...bytes]
}

class Reader {
  constructor (bytes) { this.rest = bytes }

  take (count) {
    this.isShort ||= count > this.rest.length
    const taken = this.rest.subarray(0, count)
    this.rest = this.rest.subarray(count)
    return taken
  }

  byte () { return this.take(1)[0] ?? 0 }
  string () { return decode(this.take(this.byte() << 8 | this.byte())) }
  sized () { return new Reader(this.take(this.varint())) }

  varint () {
    const byte = this.byte()
    return byte < 128 ? byte : byte & 127 | this.varint() << 7
  }
}

/** A PUBLISH in the form that a receive over HTTP has. */
function parseMessage (body) {
  const [topic, properties, userProperties] = [body.string(), body.sized(), []]
  while (properties.rest.length > 0) {
    const id = properties.byte()
    if (id === USER_PROPERTY) userProperties.push({ name: properties.string(), value: properties.string() })
    else if (id in PROPERTY_BYTES) properties.take(PROPERTY_BYTES[id])
    else properties.string()
  }
  const timestamp = userProperties.find(({ name }) => name === 'stream-timestamp').value
  return { topic, timestamp, userProperties, payload: decode(body.rest) }
}

/** Rejects when the connection ends. */
export function subscribe (url, filter, offset, { onLive, onMessage }) {
  const socket = new WebSocket(url, 'mqtt')
  const send = (type, ...body) => socket.send(Uint8Array.of(type, ...sized(...body)))
  let [unread, pings, cause] = [[], undefined, `no connection to ${url}`]

  function handle (type, body) {
    const code = { [CONNACK]: body.rest[1], [SUBACK]: body.rest.at(-1) }[type]
    if (code >= 0x80) {
      cause = `the broker refuses with 0x${code.toString(16)}`
      socket.close()
    } else if (type === CONNACK) {
      const [packetId, qos] = [[0, 1], 0]
      send(SUBSCRIBE, ...packetId, ...sized(USER_PROPERTY, ...string('stream-offset'), ...string(offset)), ...string(filter), qos)
    } else if (type === SUBACK) {
      onLive()
    } else if (type === PUBLISH) {
      onMessage(parseMessage(body))
    }
  }

  socket.binaryType = 'arraybuffer'
  socket.onopen = () => {
    const [version, cleanStart, clientId] = [5, 2, '']
    send(CONNECT, ...string('MQTT'), version, cleanStart, 0, KEEP_ALIVE_SECS, ...sized(), ...string(clientId))
    pings = setInterval(() => send(PINGREQ), KEEP_ALIVE_SECS * 1000 / 4)
  }
  // A frame may end anywhere in a packet.
  socket.onmessage = ({ data }) => {
    const reader = new Reader(Uint8Array.from([...unread, ...new Uint8Array(data)]))
    for (;;) {
      unread = reader.rest
      const [type, body] = [reader.byte(), reader.sized()]
      if (reader.isShort) return
      handle(type, body)
    }
  }
  return new Promise((resolve, reject) => {
    socket.onclose = () => {
      clearInterval(pings)
      reject(new Error(cause))
    }
  })
}
