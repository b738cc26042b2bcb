CREATE TABLE products (
    id    bigint PRIMARY KEY,
    name  text NOT NULL,
    cents bigint NOT NULL
);

CREATE TABLE orders (
    id        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer  text NOT NULL,
    product   bigint NOT NULL REFERENCES products,
    cents     bigint NOT NULL,
    placed_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON orders (customer, id);

-- It stands for a search engine, which no transaction can update.
CREATE TABLE search_index (
    product bigint PRIMARY KEY,
    words   tsvector NOT NULL
);

CREATE TABLE reports (
    until     timestamptz PRIMARY KEY,
    customers bigint NOT NULL,
    cents     bigint NOT NULL
);
