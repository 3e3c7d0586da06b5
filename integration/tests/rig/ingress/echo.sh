#!/bin/sh
# A task that accepts the upgrade to a WebSocket, and echoes all bytes.
cat >/echo <<'END'
while read line && [ ${#line} -gt 1 ]; do :; done
printf 'HTTP/1.1 101 x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n'
exec cat
END
exec nc -ll -p 8000 -e sh /echo
