// The users of the editor itself, and one's own password.

import { h, put, write } from "../../dom.js";
import { section } from "../../parts.js";
import { ask, call } from "./calls.js";
import { field, input, select } from "./fields.js";
import { sentence } from "./panel.js";
import { form, secret } from "./row-form.js";
import { confirmRemoval } from "./settings/confirm.js";
import { twoFactor } from "./two-factor.js";
import { guardInput } from "./unsaved-input.js";
import { changeList } from "./user-changes.js";
import { ROLES, splitHosts, userForm } from "./user-form.js";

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
  const status = h("p", { role: "status" });
  const editing = h("div");
  const changes = h("div");
  let all = [];
  const load = async () => {
    const [users, log] = await Promise.all(
      ["users", "user-changes"].map((path) => ask([path], {}, signal)),
    );
    all = users;
    put(body, all.map(row));
    put(changes, changeList(log));
  };
  const saved = (name) =>
    all.find((user) => user.name === name)?.unconfirmed
      ? `User ${name} saved. To allow backups, edit the user and enter your own password.`
      : `User ${name} saved.`;
  /** Replaces the last message, also that of the form for a new user. */
  const tell = (text) => {
    put(add.querySelector("[role=status]"));
    write(status, text);
  };
  const isSelf = (name) => person.by === "password" && name === person.name;
  const remove = (name) =>
    confirmRemoval("user", name, async () => {
      await call(["users"], { name, remove: true }, signal);
      put(editing);
      tell(`User ${name} removed.`);
      await load();
    });
  const edit = (user) => {
    const save = async (change) => {
      await call(["users"], change, signal).catch(async (problem) => {
        // Another owner may have changed or removed the user.
        await load().catch(() => {});
        throw problem;
      });
      put(editing);
      // An owner who steps down may no longer see this page.
      if (isSelf(user.name) && change.role) return location.reload();
      await load();
      tell(saved(user.name));
    };
    const needsCode = all.some(({ name, factor }) => isSelf(name) && factor);
    tell("");
    put(editing, userForm(user, { person, needsCode, save, cancel: () => put(editing), signal }))
      .querySelector("select")
      .focus();
  };
  const button = (label, name, click) =>
    h("button", { type: "button", class: "button", "aria-label": `${label} ${name}`, click }, label);
  const row = (user) => {
    const { name, role, hosts, factor, unconfirmed } = user;
    const notes = [isSelf(name) && "you", factor && "2FA enabled", unconfirmed && "no backups"];
    const isLastOwner = role === "owner" && all.filter((one) => one.role === role).length === 1;
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, name, " ", h("small", {}, notes.filter(Boolean).join(", "))),
      h("td", {}, ROLES.find(([value]) => value === role)[1]),
      h("td", { class: "hosts" }, role === "editor" && hosts ? hosts.join(", ") : "All hosts"),
      h(
        "td",
        { class: "number" },
        isSelf(name) && isLastOwner ? null : button("Edit", name, () => edit(user)),
        " ",
        isSelf(name) ? null : button("Remove", name, () => remove(name)),
      ),
    );
  };
  const add = form(
    [
      field("Username", input("name", { required: true })),
      field("Password", secret("password", "new-password", { minlength: 10 })),
      field("Role", select("role", ROLES, "editor")),
      field("Allowed hosts", input("hosts", { placeholder: "all" })),
      person.by === "password"
        ? field(
            "Your password",
            secret("own", "new-password", { required: false, placeholder: "to allow backups" }),
          )
        : null,
    ],
    "Add user",
    async ({ name, password: first, role, hosts, own }) => {
      const wish = { name: name.value.trim(), password: first.value, role: role.value };
      wish.currentPassword = own?.value || undefined;
      wish.hosts = allowedHosts(hosts.value, role.value);
      await call(["users"], { ...wish, create: true }, signal);
      await load();
      tell("");
      return saved(wish.name);
    },
    signal,
  );
  guardInput(add, () => Boolean(add.elements.name.value));
  const head = ["Username", "Role", "Allowed hosts"].map((title) => h("th", { scope: "col" }, title));
  const table = h(
    "table",
    { class: "users" },
    h("thead", {}, h("tr", {}, head, h("td"))),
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
      status,
      editing,
    ),
    section(
      "New user",
      { note: "A new owner can download backups only if you enter your own password." },
      add,
    ),
    section("Changes to accounts", {}, changes),
  );
  load().catch((problem) => signal.aborted || put(trouble, sentence(problem.message)));
}

/** Parses the field. Hosts would not limit what an owner changes or a viewer sees. */
function allowedHosts(text, role) {
  const hosts = splitHosts(text);
  if (hosts.length && role !== "editor")
    throw new Error("Allowed hosts limit only editors. Clear the field, or choose that role.");
  return hosts.length ? hosts : null;
}
