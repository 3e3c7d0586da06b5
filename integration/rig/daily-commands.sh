#!/bin/bash
# Runs the daily commands of Compose on a project, and prints what a script can see of them: the
# standard output and the exit code of each. Docker Compose and swarmctl must print the same.
#
#   daily-commands.sh DIR COMMAND...     for example: daily-commands.sh /tmp/a docker compose
#
# The project "daily" is created in DIR. Standard error of the commands goes to DIR/stderr.
# shellcheck disable=SC2016  # These variables are expanded later, or in the containers.
set -u
dir=${1:?name a directory}
compose=("${2:?name the command of Compose}" "${@:3}")
mkdir -p "$dir"/{site,app,up/tree/inner,down} && cd "$dir" || exit
exec 2>>stderr </dev/null
export DOCKER_BUILDKIT=0

echo hello >site/index.html
echo top >up/tree/top
echo deep >up/tree/inner/deep
ln -s top up/tree/link
printf 'FROM_FILE=file\nBOTH=file\n' >variables
printf 'FROM busybox\nARG WORD=default\nENV WORD=$WORD\n' >app/Dockerfile
head -c 3000000 /dev/urandom >random
mkfifo keyboard
cat >compose.yaml <<'EOF'
name: daily
x-base: &base {image: busybox, pull_policy: never, init: true}
services:
  db:
    <<: *base
    command: sh -c 'echo started >>/data/starts; exec httpd -f -p 80 -h /data'
    volumes: [data:/data]
    healthcheck: {test: wget -q -O /dev/null 127.0.0.1/starts, interval: 2s, retries: 30}
  web:
    <<: *base
    command: httpd -f -p 80 -h /www
    environment: {GREETING: hi, BOTH: service}
    volumes: [./site:/www:ro]
    restart: unless-stopped
    scale: 2
    depends_on: {db: {condition: service_healthy}}
  stubborn:
    <<: *base
    command: sh -c 'trap "" TERM; echo ready; exec sleep 3600'
    stop_grace_period: 10m
  tool:
    <<: *base
    init: false
    profiles: [tools]
    entrypoint: [echo, entry]
    command: [default]
  app:
    build: app
    profiles: [tools]
volumes:
  data:
EOF

c() { timeout 240 "${compose[@]}" "$@"; }

# Prints a command, its output and its exit code.
step() {
    echo "\$ $1"
    echo "\$ $1  # after $SECONDS s" >&2
    (set -o pipefail && eval "$1")
    echo "exit $?"
}

# Like step, for commands whose output is progress.
quiet() { step "$1 >&2"; }

# Runs a command of Compose in a terminal, and prints the lines that begin with ">".
terminal() {
    local line
    line=$(printf '%q ' "${compose[@]}" "$@")
    SHELL=/bin/bash timeout 240 script -qec "stty rows 31 cols 97; $line 2>>stderr" /dev/null \
        <>keyboard | tr -d '\r\0' | grep -a '^>'
    return "${PIPESTATUS[0]}"
}

running() { c ps --services | sort | xargs; }
status() { c ls "$@" --filter 'name=^daily$' --format json | sed -E 's/,"ConfigFiles":"[^"]*"//g'; }
files() { (cd "$1" && find . -mindepth 1 -printf '%p %y %l\n' | sort); }

echo '# run, before anything is deployed'
step 'c run --rm web wget -q -O - db/starts'
step 'running'
step 'c run --rm tool'
step 'c run --rm tool other --flag'
step 'c run --rm --entrypoint "printf %s-" tool a b'
step 'c run --rm --entrypoint "" tool echo cleared'
step 'c run --rm --entrypoint no-such-program tool'
step 'c run --rm missing true'
quiet 'c up -d --wait'

echo '# run'
step 'c run --rm web sh -c "echo out; echo err >&2; exit 7"'
step 'c run --rm web sh -c "echo err >&2" 2>&1 | grep -cx err'
step 'c run --rm web sh -c "kill -KILL \$\$"'
step 'c run --rm web no-such-program'
step 'c run --rm -e ONE={{.Kept}} -e BOTH=flag --env-from-file variables -u 7:8 -w /tmp web \
    sh -c "echo \$GREETING \$ONE \$FROM_FILE \$BOTH \$PWD \$(id -u):\$(id -g) {{.Kept}}"'
step 'c run --rm web cat /www/index.html'
step 'c run --rm -T web cat <random | cmp - random'
step 'echo unread | c run --rm --interactive=false web cat'
step 'c run --rm db sh -c "echo row >/data/rows"'
step 'c run --rm --no-deps -v data:/other:ro web cat /other/rows'
step 'c run --rm -v ./up/tree:/tree:ro web cat /tree/top'
step 'terminal run --rm web sh -c "sleep 2; echo \">\$(stty size)\"; exit 3"'
step 'c run -d --rm db sh -c "sleep 1; echo later >/data/later" | wc -l'
step 'c exec db sh -c "until cat /data/later; do sleep 1; done"'

echo '# exec'
step 'c exec db cat /data/rows'
step 'c exec -T web sh -c "exit 9"'
step 'c exec -e ONE=1 -u 7 -w /tmp web sh -c "echo \$GREETING \$ONE \$PWD \$(id -u)"'
step 'c exec -T web cat <random | cmp - random'
step 'c exec web no-such-program >/dev/null'
step 'c exec --index 2 web touch /second'
step 'c exec --index 1 web ls /second'
step 'c exec --index 2 web ls /second'
step 'c exec --index 3 web true'
step 'c exec -d db sh -c "until [ -e /go ]; do sleep 1; done; echo done >/done"'
step 'c exec db sh -c "touch /go; until cat /done; do sleep 1; done"'
step 'terminal exec web sh -c "sleep 2; echo \">\$(stty size)\""'
step 'c exec tool true'
step 'c exec missing true'

echo '# cp'
step 'c cp up/tree web:/copy && c exec --index 2 web cat /copy/inner/deep /copy/link'
step 'c cp up/tree web:/copy && c cp up/tree/. web:/tmp && c exec web ls /copy/tree /tmp'
step 'c cp -L up/tree/link db:/data/followed && c exec db stat -c %F /data/followed'
step 'c cp random db:/data/ && c cp db:/data/random down/ && cmp random down/random'
step 'tar -C up -c tree | c cp - db:/data && c cp db:/data/tree - | tar -t | sort'
step 'c cp db:/data/tree down/new && c cp db:/data/tree/. down && c cp db:/data/tree down/new'
step 'c cp db:/data/tree/link down/as-link && c cp -L db:/data/tree/link down/as-file'
step 'files down'
step 'c cp db:/missing down'
step 'c cp db:/data/rows down/missing/'
step 'c cp db:/data/tree down/random'
step 'c cp missing db:/'
step 'c cp random db:/missing/file'
step 'c cp up/tree db:/data/rows'
step 'c cp random web:/www/'
step 'c cp web:/a db:/b'
step 'c cp random down'
step 'c cp random tool:/'

echo '# stop, start and restart'
step 'status'
step 'c ls -q --filter name=^daily$'
step 'c stop web && running && status -a'
step 'c exec web true'
step 'c stop -t 1 && running && status && status -a'
step 'c logs stubborn | grep -c ready'
step 'c cp db:/data/rows - | tar -xO'
step 'c stop'
step 'c start web && running && status'
step 'c start && running && c exec db cat /data/rows /data/starts'
step 'c restart db && c exec db cat /data/starts'
step 'c restart -t 1 stubborn web && status'
step 'c stop db && c run --rm web wget -q -O - db/rows'
step 'c stop web && c up -d --wait >&2 && status'
step 'c stop missing'
step 'c start missing'
step 'c restart missing'

echo '# build and pull'
quiet 'c build -q --build-arg WORD=first app'
step 'c run --rm app sh -c "echo \$WORD"'
quiet 'c build --no-cache --build-arg WORD=second app'
step 'c run --rm app sh -c "echo \$WORD"'
quiet 'c build web'
quiet 'c build missing'
step 'c pull'
step 'c pull -q --ignore-buildable app'
step 'c pull missing'

echo '# down'
quiet 'c --profile tools down -t 1 -v'
step 'status -a'
step 'c stop'
step 'c start'
