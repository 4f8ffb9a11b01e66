// @ts-check
// A replica of a Socket.IO application. Arguments: its port, and the proxy's address.

// The type checker has no declarations for Node.js, so the name is a variable.
const moduleApi = "node:module";
const require = (await import(moduleApi)).createRequire(import.meta.url);
const [port, proxy] = require("node:process").argv.slice(2);

const PAGE = `<!doctype html><script src="/socket.io/socket.io.js"></script><script>
  const socket = io({ transports: location.search.slice(1).split(",") });
  const logTransport = () => console.log("transport " + socket.io.engine.transport.name);
  socket.on("connect", () => { console.log("connected"); logTransport(); socket.io.engine.on("upgrade", logTransport); });
  socket.on("connect_error", (error) => console.log("failed " + error.description));
  socket.on("disconnect", (reason, details) => console.log("failed " + reason + " " + details?.context?.status));
  socket.on("news", (text, acknowledge) => { console.log("news " + text); acknowledge(text); });
</script>`;

/** @typedef {{ ip: string, protocol: string, host: string, headers: object, query: { text: string } }} Request */
/** @typedef {{ send(body: unknown): void }} Response */

const app = require("express")().set("trust proxy", proxy);
const io = require("socket.io")(app.listen(port));

/** @type {Record<string, (request: Request) => unknown>} */
const routes = {
  "/": () => PAGE,
  "/client": ({ ip, protocol, host }) => `${ip} ${protocol}://${host}`,
  "/headers": ({ headers }) => Object.entries(headers).map((header) => header.join(": ")).join("\n"),
  // The browser of an earlier check never answers, so an error still carries the other answers.
  "/announce": ({ query }) =>
    new Promise((resolve) => {
      /** @type {(error: unknown, answers: string[]) => void} */
      const finish = (_error, answers) => resolve(answers);
      io.timeout(3000).emit("news", query.text, finish);
    }),
};
for (const [path, respond] of Object.entries(routes)) {
  app.get(path, async (/** @type {Request} */ request, /** @type {Response} */ response) => {
    response.send(await respond(request));
  });
}
