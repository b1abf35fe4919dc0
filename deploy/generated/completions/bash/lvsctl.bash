# What the Tab key offers after lvsctl: the program itself says it.
_lvsctl() {
    local rest=${COMP_LINE:0:COMP_POINT} breaks=${COMP_WORDBREAKS//[^:=]/}
    local words=() word found cut= i
    # Bash cuts words at each : and =, and lvsctl does not.
    for ((i = 0; i <= COMP_CWORD; i++)); do
        if ((i == 0)) || [[ $rest == [[:space:]]* ]]; then words+=(""); fi
        rest=${rest#"${rest%%[![:space:]]*}"}
        word=${COMP_WORDS[i]}
        if ((i == COMP_CWORD)); then word=$rest; fi
        words[${#words[@]} - 1]+=$word
        rest=${rest#"$word"}
    done
    COMPREPLY=()
    if ! found=$(lvsctl __complete "${words[@]}" 2>/dev/null); then
        compopt -o default 2>/dev/null
        return
    fi
    # Bash puts the answer in the place of the last piece alone.
    word=${words[${#words[@]} - 1]}
    if [[ -n $breaks ]]; then cut=${word%"${word##*[$breaks]}"}; fi
    while IFS=$'\t' read -r word _; do
        if [[ -n $word ]]; then COMPREPLY+=("${word#"$cut"}"); fi
    done <<<"$found"
    if [[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == *= ]]; then compopt -o nospace 2>/dev/null; fi
}
complete -F _lvsctl lvsctl
