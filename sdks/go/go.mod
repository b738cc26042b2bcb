module codeq

go 1.27
