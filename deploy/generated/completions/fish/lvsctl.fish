# What the Tab key offers after lvsctl: the program itself says it.
function __lvsctl_complete
    set -l word (commandline --current-token --cut-at-cursor)
    lvsctl __complete (commandline --current-process --tokenize --cut-at-cursor) "$word" 2>/dev/null
    or __fish_complete_path "$word"
end
complete --command lvsctl --no-files --arguments '(__lvsctl_complete)'
