# Unsets the variables that would point a check to the user's cluster, or in a git hook to her
# repository.
# shellcheck disable=SC2046 # The names are separate words.
unset "${!CARTWHEEL_@}" $(git rev-parse --local-env-vars 2>/dev/null)
