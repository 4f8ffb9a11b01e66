# Runs Gitea behind the proxy, for the trials that use it.
# shellcheck shell=bash source-path=SCRIPTDIR
NAME=git PORT=3000
. "$(dirname "$0")/applications.sh"

export GITEA_WORK_DIR="$SITE_DIR/gitea"
GITEA=(env PATH="$TOOLS/gitea/bin:$PATH" "$TOOLS/gitea/bin/gitea" --config "$SITE_DIR/gitea.ini")
SECRET=trial-password

install_engines() {
    install_clients
    debian_package python3
    conda_packages gitea gitea=1.25.5 git
}

# start_gitea [SETTING...]: the settings are more lines of app.ini.
start_gitea() {
    start_site
    cat >"$SITE_DIR/gitea.ini" <<INI
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[database]
DB_TYPE = sqlite3
[server]
ROOT_URL = $URL/
DISABLE_SSH = true
[security]
INSTALL_LOCK = true
REVERSE_PROXY_TRUSTED_PROXIES = $EDGE
INI
    printf '%s\n' "$@" >>"$SITE_DIR/gitea.ini"
    daemon app gitea "${GITEA[@]}" web
    wait_for 180 curl -fsS "$URL/api/healthz"
    add_user admin --admin
    note "Gitea $(api version | jq -r .version)"
}

# add_user NAME [OPTION...]
add_user() {
    "${GITEA[@]}" admin user create --username "$1" --email "$1@example.org" --password $SECRET \
        --must-change-password=false "${@:2}"
}

# api PATH [CURL_ARGUMENT...]
api() { curl -fsS -u admin:$SECRET "$URL/api/v1/$1" "${@:2}"; }

# field NAME: prints the value of a form's field in the page on standard input.
field() { sed -n "s/.*name=\"$1\" value=\"\([^\"]*\)\".*/\1/p" | sed -n 1p; }

# sign_in USER PAGE: fills in the login form that the page leads to, and prints the page that follows.
sign_in() {
    local token
    token=$(session "$2" | field _csrf)
    session "$URL/user/login" -d "_csrf=$token&user_name=$1&password=$SECRET"
}
