# Runs a server until standard input closes, as it does when the test ends or is killed.
"$@" </dev/null &
exec >/dev/null 2>&1 # leave only the server holding the output pipe
read -r _
kill $!
wait $!
