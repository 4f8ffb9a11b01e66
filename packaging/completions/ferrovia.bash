# bash completion for ferrovia. The installed binary lists the candidates.
_ferrovia() {
    local words=(__complete) word previous='' candidate
    # bash splits --name=value into three words.
    for word in "${COMP_WORDS[@]:1:COMP_CWORD}"; do
        if [[ $word == = || $previous == = ]]; then
            words[${#words[@]} - 1]+=$word
        else
            words+=("$word")
        fi
        previous=$word
    done
    COMPREPLY=()
    while read -r candidate _; do
        [[ $COMP_WORDBREAKS != *=* ]] || candidate=${candidate#*=}
        [[ $candidate != *. ]] || compopt -o nospace 2>/dev/null
        [[ -z $candidate ]] || COMPREPLY+=("$candidate")
    done < <(ferrovia "${words[@]}" 2>/dev/null)
}
complete -o default -F _ferrovia ferrovia
