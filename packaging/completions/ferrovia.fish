# fish completion for ferrovia. The installed binary lists the candidates.
function __ferrovia_candidates
    set -l words (commandline -opc)
    set -e words[1]
    set -l current (commandline -ct | string unescape)
    # This fails without candidates, and fish then completes filenames.
    ferrovia __complete $words "$current" 2>/dev/null | string replace -f ' ' \t
end
complete -c ferrovia -n '__ferrovia_candidates >/dev/null' -f -a '(__ferrovia_candidates)'
