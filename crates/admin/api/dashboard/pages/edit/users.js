// The users of the editor itself, and one's own password.

import { h, put, write } from "../../dom.js";
import { section } from "../../parts.js";
import { ask, call } from "./calls.js";
import { field, input } from "./fields.js";
import { sentence } from "./panel.js";
import { form, secret } from "./row-form.js";
import { confirmRemoval } from "./settings/confirm.js";
import { twoFactor } from "./two-factor.js";

const ROLES = [
  ["owner", "Owner"],
  ["editor", "Editor"],
  ["viewer", "Viewer"],
];

export function showOwnAccount({ main, signal }) {
  main.append(
    section("Password", {}, password(signal)),
    section("Two-factor authentication", {}, twoFactor(signal)),
  );
}

const password = (signal) =>
  form(
    [
      field("Current password", secret("password", "current-password")),
      field("New password", secret("new", "new-password", { minlength: 10 })),
    ],
    "Change password",
    async (elements) => {
      const wish = { password: elements.password.value, new: elements.new.value };
      await call(["password"], wish, signal);
      return "Password changed. All other sessions were logged out.";
    },
    signal,
  );

export function show({ main, signal, person }) {
  const body = h("tbody");
  const trouble = h("p", { class: "bad", role: "alert" });
  const load = async () => {
    const all = await ask(["users"], {}, signal);
    put(body, all.map(row));
  };
  const manage = async (wish) => {
    write(trouble, "");
    try {
      await call(["users"], wish, signal);
      await load();
    } catch (problem) {
      if (!signal.aborted) put(trouble, sentence(problem.message));
      await load();
    }
  };
  const remove = (name) =>
    confirmRemoval("user", name, () => call(["users"], { name, remove: true }, signal).then(load));
  const row = ({ name, role, hosts, factor: hasFactor }) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, name, hasFactor ? h("small", {}, " 2FA enabled") : null),
      h(
        "td",
        {},
        roles(role, `Role of ${name}`, (event) => manage({ name, role: event.target.value })),
      ),
      h("td", { class: "wide" }, role === "editor" && hosts ? hosts.join(", ") : "all"),
      h(
        "td",
        { class: "number" },
        name === person.name
          ? h("span", { class: "muted" }, "you")
          : [
              h(
                "button",
                { type: "button", class: "button", click: () => edit(name, role, hosts) },
                "Edit",
              ),
              " ",
              h(
                "button",
                { type: "button", class: "button", click: () => remove(name) },
                "Remove",
              ),
            ],
      ),
    );
  const confirmation = () =>
    person.by === "password"
      ? field(
          "Your password",
          secret("own", "new-password", { required: false, placeholder: "to allow backups" }),
        )
      : null;
  const add = form(
    [
      field("Username", input("name", { required: true })),
      field("Password", secret("password", "new-password", { minlength: 10 })),
      field("Role", roles("editor")),
      field("Allowed hosts", input("hosts", { placeholder: "all" })),
      confirmation(),
    ],
    "Add user",
    async ({ name, password: first, role, hosts, own }) => {
      const wish = { name: name.value.trim(), password: first.value, role: role.value };
      wish.currentPassword = own?.value || undefined;
      wish.hosts = allowedHosts(hosts.value, role.value);
      await call(["users"], { ...wish, create: true }, signal);
      await load();
      return `User ${wish.name} saved.`;
    },
    signal,
  );
  const editing = h("div");
  const edit = (name, role, hosts) => {
    const fields = [
      field(
        `New password for ${name}`,
        secret("password", "new-password", {
          minlength: 10,
          required: false,
          placeholder: "unchanged",
        }),
      ),
      field(
        "Allowed hosts",
        input("hosts", { placeholder: hosts ? null : "all", value: hosts?.join(", ") }),
      ),
      hosts
        ? h("label", { class: "check" }, input("all", { type: "checkbox" }), "Allow all hosts")
        : null,
      role === "owner" ? confirmation() : null,
    ];
    const send = async (elements) => {
      const limits = editedHosts(elements, role, hosts);
      const password = elements.password.value || undefined;
      const currentPassword = elements.own?.value || undefined;
      await call(["users"], { name, password, currentPassword, hosts: limits }, signal);
      put(editing);
      await load();
    };
    put(editing, form(fields, "Save user", send, signal))
      .querySelector("input")
      .focus();
  };
  const head = ["Username", "Role"].map((title) => h("th", { scope: "col" }, title));
  const table = h(
    "table",
    { class: "users" },
    h(
      "thead",
      {},
      h("tr", {}, head, h("th", { scope: "col", class: "wide" }, "Allowed hosts"), h("td")),
    ),
    body,
  );
  main.append(
    section(
      "Users",
      {
        note: "Owners manage the settings, editors change the configuration, and viewers only read.",
      },
      table,
      trouble,
      editing,
    ),
    section(
      "New user",
      { note: "A new owner can download backups only if you enter your own password." },
      add,
    ),
  );
  load().catch((problem) => signal.aborted || put(trouble, sentence(problem.message)));
}

/** Parses the field. Hosts would not limit what an owner changes or a viewer sees. */
function allowedHosts(text, role) {
  const hosts = text.split(/[\s,]+/).filter(Boolean);
  if (hosts.length && role !== "editor")
    throw new Error("Allowed hosts limit only editors. Clear the field, or choose that role.");
  return hosts.length ? hosts : null;
}

/** Returns the new limit, `null` to lift it, or `undefined` to keep it. */
function editedHosts({ hosts, all }, role, old) {
  if (all?.checked) return null;
  if (hosts.value === (old ?? []).join(", ")) return undefined;
  const limit = allowedHosts(hosts.value, role);
  if (old && !limit)
    throw new Error("Enter a host, or select “Allow all hosts”. To allow none, choose Viewer.");
  return limit ?? undefined;
}

const roles = (current, label, change) =>
  h(
    "select",
    { name: "role", "aria-label": label ?? null, change },
    ROLES.map(([value, title]) => h("option", { value, selected: value === current }, title)),
  );
