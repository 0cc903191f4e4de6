# usage: serve.sh SIGNAL PROGRAM [ARG...]
# Runs a server in the current folder and restarts it whenever it ends, unless a file
# named stopped exists. When standard input closes, as it does when the test ends or is
# killed, the script stops the server with SIGNAL and removes the folder.
signal=$1
shift
(
	# A server that is still starting may ignore the signal, so repeat it.
	trap 'while kill -"$signal" $!; do sleep 0.05; done; exit' TERM
	while :; do
		"$@" </dev/null &
		echo $! >pid.new && mv pid.new pid
		wait $!
		rm -f pid
		sleep 0.05
		while [ -e stopped ]; do sleep 0.05; done
	done
) >>log 2>&1 &
read -r _
kill $!
wait
cd / && rm -rf "$OLDPWD" 2>/dev/null
