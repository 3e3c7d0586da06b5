#!/bin/sh
# Takes the place of a test program in the tests of the soak. Its last argument names the test.
#
# In the current directory, it adds the name to `ran`, and copies the record to `record-at-NAME`.
# If there is a file `NAME.sh`, that decides how the test ends.
set -eu
for name; do :; done

echo "$name" >>ran
cp record.txt "record-at-$name"

# shellcheck source=/dev/null
[ ! -e "$name.sh" ] || . "./$name.sh"
echo 'test result: ok. 1 passed; 0 failed'
