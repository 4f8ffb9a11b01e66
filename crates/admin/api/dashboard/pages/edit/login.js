// Who has no other login has a name and a password here; the first one comes with a link.

import { h, put, write } from "../../dom.js";
import { heading, nothing } from "../../parts.js";
import { contactField } from "./acme-contact.js";
import { ask, bring, call, me } from "./calls.js";
import { field, input } from "./fields.js";
import { sentence } from "./panel.js";

const LENGTH_MIN = 10;

export function show({ main, query, ways, signal, done }) {
  const key = query.get("first");
  if (ways.includes("first")) {
    if (key) return begin({ main, key, signal, done });
    put(
      main,
      heading("Editor"),
      nothing(
        "No admin account exists yet.",
        "Open the setup link in the Ferrovia log to create one.",
      ),
    );
    return;
  }
  if (ways.includes("password")) return enter({ main, signal, done });
  withToken({ main, signal, done });
}

async function begin({ main, key, signal, done }) {
  const { needsEmail } = await ask(["first"], {}, signal);
  form({
    main,
    title: "Create admin account",
    note: "This account has the owner role. It can edit the configuration and add users.",
    fields: [
      field(
        "Username",
        input("name", { autocomplete: "username", required: true, autofocus: true }),
      ),
      field(
        "Password",
        input("password", {
          type: "password",
          autocomplete: "new-password",
          required: true,
          minlength: LENGTH_MIN,
        }),
        `At least ${LENGTH_MIN} characters`,
      ),
      needsEmail
        ? contactField(
            "",
            "Optional. The contact for the CA, such as Let's Encrypt. Ordering a certificate accepts its terms of service.",
          )
        : null,
    ],
    label: "Create account",
    signal,
    send: async ({ name, password, email }) => {
      const account = { name: name.value.trim(), password: password.value };
      await call(["first"], { key, ...account, email: email?.value }, signal);
      // The link has done its work, and need not be in the history of the browser.
      history.replaceState(null, "", "#/editor");
      done();
    },
  });
}

function enter({ main, signal, done }) {
  const code = field(
    "Authentication code",
    input("code", { inputmode: "numeric", autocomplete: "one-time-code" }),
    "From your authenticator app",
  );
  code.hidden = true;
  form({
    main,
    title: "Log in",
    fields: [
      field(
        "Username",
        input("name", { autocomplete: "username", required: true, autofocus: true }),
      ),
      field(
        "Password",
        input("password", { type: "password", autocomplete: "current-password", required: true }),
      ),
      code,
    ],
    label: "Log in",
    signal,
    send: async ({ name, password, code: digits }) => {
      const wish = { name: name.value.trim(), password: password.value };
      if (digits.value) wish.code = digits.value.trim();
      try {
        await call(["login"], wish, signal);
      } catch (problem) {
        const isFirst = code.hidden;
        if (problem.answer?.reason === "code") {
          code.hidden = false;
          digits.focus();
          if (isFirst) return;
        }
        throw problem;
      }
      done();
    },
  });
  const reset = "Ask an owner, or run `ferrovia reset-password NAME` on the server";
  main.append(h("details", {}, h("summary", {}, "Forgot your password?"), sentence(reset)));
}

function withToken({ main, signal, done }) {
  form({
    main,
    title: "Log in",
    note: "Enter the API token. Users listed in api.editor log in through the dashboard's authentication middleware instead.",
    fields: [
      field(
        "API token",
        input("token", { type: "password", autocomplete: "off", required: true, autofocus: true }),
      ),
    ],
    label: "Log in",
    signal,
    send: async ({ token }) => {
      bring(token.value.trim());
      try {
        await me(signal);
      } catch (problem) {
        bring(null);
        throw problem;
      }
      done();
    },
  });
}

/** A short form that says what is wrong below its fields. */
function form({ main, title, note, fields, label, signal, send }) {
  const trouble = h("p", { class: "bad", role: "alert" });
  const button = h("button", { class: "button main", type: "submit" }, label);
  const submit = async (event) => {
    event.preventDefault();
    button.disabled = true;
    write(trouble, "");
    try {
      await send(event.target.elements);
    } catch (problem) {
      if (!signal.aborted) put(trouble, sentence(problem.message));
    }
    button.disabled = false;
  };
  put(
    main,
    heading(title, { note }),
    h("form", { class: "sheet small", submit }, fields, trouble, h("div", {}, button)),
  );
  main.querySelector("[autofocus]")?.focus();
}
