#!/bin/sh
# Copies the modules codeq and codeq/codeqotel into a new folder, under a path that `go get` can resolve.
#
#     sh export.sh git.example.org/platform/codeq ../../../codeq-go
set -eu
if [ $# -ne 2 ]; then
    echo "usage: sh export.sh MODULE_PATH NEW_FOLDER" >&2
    exit 2
fi
module=$1 folder=$2 sources=$(dirname "$0")
version=v$(sed -n 's/^const Version = "\(.*\)"$/\1/p' "$sources/identity.go")

mkdir "$folder" "$folder/codeqtest" "$folder/codeqotel"
cp "$sources/../../LICENSE" "$folder"
for file in $(cd "$sources" && ls ./*.go go.mod codeqtest/*.go codeqotel/*.go codeqotel/go.* | grep -v _test.go); do
    sed -E "s|^([[:space:]]+\")codeq\"$|\1$module\"|" "$sources/$file" > "$folder/$file"
done
cd "$folder"
go mod edit -module "$module"
cd codeqotel
go mod edit -module "$module/codeqotel" -droprequire codeq -dropreplace codeq -require "$module@$version" -replace "$module=../"
gofmt -w ..
echo "Commit $folder to $module, with the tags $version and codeqotel/$version."
