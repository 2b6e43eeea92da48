'use strict'
// `issuer.js PORT ALGORITHM`: an OAuth 2 server with a new key. Its tokens also have the claims that the request's field
// `claims` names, as JSON.

const { pathToFileURL } = require('node:url')

async function main (port, algorithm) {
  // `import` alone does not look at NODE_PATH.
  const { OAuth2Server } = await import(pathToFileURL(require.resolve('oauth2-mock-server')))
  const server = new OAuth2Server()
  server.issuer.url = 'https://issuer.example'
  await server.issuer.keys.generate(algorithm)
  server.service.on('beforeTokenSigning', (token, request) => Object.assign(token.payload, request.body.claims))
  await server.start(Number(port), '127.0.0.1')
}

main(...process.argv.slice(2))
