// Certificates of one's own: uploaded, or files on the machine of Ferrovia.

import { h, put } from "../../dom.js";
import { failure, heading, nothing, page } from "../../parts.js";
import { ask } from "./calls.js";
import { uploadForm } from "./certificate-upload.js";
import { field, input } from "./fields.js";
import { baseOf, readFileHashes } from "./file-hashes.js";
import { member } from "./form.js";
import { panel } from "./panel.js";

/** More files than people write by hand. */
const FILES_MAX = 100;

export function show(context, message) {
  const { main, signal } = context;
  const place = h("div", { "aria-busy": "true" });
  put(
    main,
    heading("Custom certificates", {
      above: h("a", { href: page(["certificates"]) }, "Certificates"),
      note: "Sites with HTTPS use the certificate that matches their domain name. To renew one, upload its successor.",
    }),
    message ? h("p", { role: "status" }, message) : null,
    context.person.role === "viewer" || context.person.hosts
      ? null
      : uploadForm(context, () => show(context, "Certificate uploaded.")),
    place,
  );
  readFileHashes(context.person, signal)
    .then(async (hashes) => put(place, form(context, await written(signal, hashes), hashes)))
    .catch((problem) => signal.aborted || put(place, failure(problem)))
    .finally(() => place.removeAttribute("aria-busy"));
}

/** All that are written in files which can be changed. Updates `hashes` to the versions read. */
async function written(signal, hashes) {
  const files = (await ask(["files"], {}, signal)).filter(({ reason }) => !reason);
  const isUpload = ({ file }) => file.startsWith("certificate-");
  const others = files.filter((one) => !isUpload(one)).slice(0, FILES_MAX);
  const texts = await Promise.all(
    [...files.filter(isUpload), ...others].map(({ file }) => ask(["files"], { file }, signal)),
  );
  return texts.flatMap(({ file, hash, value }) => {
    hashes[file] = hash;
    const all = member(member(value, "tls"), "certificates");
    return Array.isArray(all) ? all.map((one, index) => ({ file, index, ...one })) : [];
  });
}

function form(context, all, hashes) {
  const { signal, person } = context;
  const certificate = input("certificate", { placeholder: "/etc/ssl/example.org.crt" });
  const key = input("key", { placeholder: "/etc/ssl/example.org.key" });
  const target = person.file ?? "editor.yml";
  const base = (changes) => baseOf(changes, hashes, person);
  const outcome = panel({ signal, person, base, done: () => show(context) });
  const gone = new Set();
  const update = () => {
    const [certFile, keyFile] = [certificate.value.trim(), key.value.trim()];
    if (Boolean(certFile) !== Boolean(keyFile))
      return outcome.update("Enter both a certificate file and a private key file.");
    const count = all.filter(({ file }) => file === target).length;
    const added = {
      file: target,
      path: ["tls", "certificates", count],
      value: { certFile, keyFile },
    };
    // The last first: those behind one that goes move.
    const removed = [...gone]
      .sort((a, b) => b.index - a.index)
      .map(({ file, index }) => ({ file, path: ["tls", "certificates", index], remove: true }));
    outcome.update([...(certFile ? [added] : []), ...removed]);
  };
  const row = (one) => {
    const isInline = /-----BEGIN|^\*\*\*$/.test(one.certFile);
    const name = isInline ? one.file : one.certFile;
    const box = h("input", {
      type: "checkbox",
      "aria-label": `Remove ${name}`,
      change() {
        if (box.checked) gone.add(one);
        else gone.delete(one);
        update();
      },
    });
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, h("code", {}, name)),
      h("td", { class: "wide" }, isInline ? "Inline PEM" : h("code", {}, one.file)),
      h("td", {}, h("label", { class: "check" }, box, "Remove")),
    );
  };
  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  return h(
    "form",
    { class: "site", submit, input: update },
    h(
      "div",
      { class: "column" },
      all.length
        ? h("table", {}, h("tbody", {}, all.map(row)))
        : nothing("No custom certificates yet."),
      h(
        "div",
        { class: "sheet" },
        h("h2", {}, "Use files on the server"),
        field("Certificate file", certificate),
        field("Private key file", key),
      ),
    ),
    outcome.node,
  );
}
