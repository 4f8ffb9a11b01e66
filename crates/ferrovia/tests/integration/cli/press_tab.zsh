# Usage: press_tab.zsh <shell> <setup> <line>...
# Types each line and a tab into an interactive shell, and prints what the line has become.
zmodload zsh/zpty
zpty shell "$1"
# The terminal echoes the input, so the input must not contain the marker.
zpty -w shell "$2"'; record() { echo "$*" >>completed; echo RE""ADY; }; echo RE""ADY'
zpty -r -m shell output '*READY*' || exit
for line in "${@:3}"; do
    # The underscore shows the cursor. Ctrl-A moves to the start of the line.
    zpty -w shell "$line"$'\t_\C-arecord '
    zpty -r -m shell output '*READY*' || exit
done
zpty -d shell
cat completed
