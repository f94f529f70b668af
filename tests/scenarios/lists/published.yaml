# Features from the examples of other projects, written anew over the source of docs/use/recipes.md.
#
# `view` adds to the view `v` of a user, and `file` to the whole definitions. An event is `ago` seconds old, and occurs
# `times` times, by default with the items i0, i1 and so on. `rows` are those of tables. `read` adds to the spine's row.

tecton, spend in periods from the transactions of a request:
  file:
    joined_views:
      statement:
        joins: { v: v }
        request: { paid: { list: { amount: decimal(2), at: timestamp } } }
        derived:
          spend_30d: sum(request.paid.filter(p, as_of() - p.at <= 30 * 86400).map(p, p.amount))
          spend_120d: sum(request.paid.filter(p, as_of() - p.at <= 120 * 86400).map(p, p.amount))
  read:
    paid_amount: [1.5, 20, 300]
    paid_at: ["2026-03-01T00:00:00Z", "2026-01-01T00:00:00Z", "2025-01-01T00:00:00Z"]
  values: { spend_30d: 1.5, spend_120d: 21.5 }

tecton, distance from the previous payment:
  view:
    features: { places: { last_n: [lat, lon], n: 1, window: 30d } }
    request: { lat: decimal(6), lon: decimal(6) }
    derived:
      km: decimal(distance_km(places[0].lat, places[0].lon, request.lat, request.lon), 1)
      north: pow(sin(radians(request.lat - places[0].lat) / 2), 2)
      east: pow(sin(radians(request.lon - places[0].lon) / 2), 2)
      haversine: north + cos(radians(places[0].lat)) * cos(radians(request.lat)) * east
      by_formula: decimal(12742 * asin(sqrt(haversine)), 1)
  events: [{ lat: 0, lon: 0 }, { lat: 60, lon: 179 }]
  read: { lat: 60, lon: -179 }
  values: { km: 111.2, by_formula: 111.2 }

tecton, ratings that share the category of a candidate:
  view:
    features: { rated: { last_n: [category, amount], n: 200, window: 365d } }
    request: { category: text }
    derived:
      similar: size(rated.filter(r, r.category == request.category))
      rating: mean(rated.filter(r, r.category == request.category).map(r, r.amount))
  events:
    - { category: crime, amount: 1, times: 100 }
    - { category: poems, amount: 3, times: 100 }
    - { category: crime, amount: 5, times: 75 }
  read: { category: crime }
  values: { similar: 100, rating: 4 }

tecton, last 200 distinct ratings:
  view:
    features: { rated: { last_n_distinct: [item, category, amount], n: 200, window: 365d, hop: 5d } }
    derived: { kept: size(rated), newest: "rated[0].item", oldest: "rated[199].item" }
  events: [{ category: crime, amount: 4, times: 250 }, { item: i100, category: crime, amount: 4, times: 9 }]
  values: { kept: 200, newest: i100, oldest: i50 }

tecton, words that a query and a title share:
  view:
    request: { query: text, title: text }
    derived:
      both: size(distinct(split(lower(request.query), " ")).filter(w, w in split(lower(request.title), " ")))
      either: size(distinct(split(lower(request.query + " " + request.title), " ")))
      jaccard: both / either
  read: { query: red shoe red, title: Red Running Shoe Sale }
  values: { jaccard: 0.5 }

tecton, candidate among the last ten products:
  view:
    features: { viewed: { last_n_distinct: item, n: 10, window: 1h } }
    request: { item: text }
    derived: { has_candidate: request.item in viewed, has_first: '"i0" in viewed' }
  events: [{ times: 11 }]
  read: { item: i1 }
  values: { has_candidate: true, has_first: false }

fennel, transactions of a request that match a pattern or a category:
  view:
    request: { paid: { list: { shop: text, kind: text, amount: decimal(2) } } }
    derived:
      rides: size(request.paid.filter(p, p.shop.matches("^Taxi") || p.kind == "travel"))
      fares: sum(request.paid.map(p, p.shop.matches("^Taxi") || p.kind == "travel", p.amount))
  read: { paid_shop: [Taxi 7, Bakery, Rail], paid_kind: [null, food, travel], paid_amount: [12.5, 3, 40] }
  values: { rides: 2, fares: 52.5 }

chalk, categories that a user and a seller share:
  file:
    entities: { seller: { join_keys: [seller_id] } }
    tables:
      users:
        entity: user
        files: { connection: exports, path: users }
        fields: { user_id: user_id, likes: { path: likes, type: { list: text } } }
      sellers:
        entity: seller
        files: { connection: exports, path: sellers }
        fields: { seller_id: seller_id, sells: { path: sells, type: { list: text } } }
    joined_views:
      fit:
        joins: { user: users, seller: sellers }
        derived:
          is_match: user.likes.exists(c, c in seller.sells)
          shared: user.likes.filter(c, c in seller.sells)
  rows: { users: [{ user_id: u1, likes: [books, toys] }], sellers: [{ seller_id: s1, sells: [toys, food] }] }
  read: { seller_id: s1 }
  values: { is_match: true, shared: [toys] }

openmldb, distinct pairs and the share of the commonest in 200 requests:
  view:
    features:
      pairs: { distinct_count: item, exact_up_to: 200, window: last 200 within 14d }
      commonest: { mode_share: item, exact_up_to: 200, window: last 200 within 14d }
  events: [{ times: 300 }, { item: a, times: 50 }]
  values: { pairs: 151, commonest: 0.25 }

openmldb, how many of the last eleven requests have the current pair:
  view:
    features: { pairs: { histogram: item, window: last 11 } }
    request: { item: text }
    derived: { same: "pairs[request.item]" }
  events: [{ item: a, times: 5 }, { times: 8 }]
  read: { item: a }
  values: { same: 3 }

openmldb, extremes and frequencies in 100 comments:
  view:
    features:
      lowest: { min: amount, window: last 100 within 64d }
      highest: { max: amount, window: last 100 within 64d }
      different: { distinct_count: amount, window: last 100 within 64d }
      commonest: { mode: amount, exact_up_to: 100, window: last 100 within 64d }
  events: [{ amount: 9 }, { amount: 1 }, { amount: 2, times: 50 }, { amount: 3, times: 49 }]
  values: { lowest: 1, highest: 3, different: 3, commonest: 2 }

openmldb, commonest types in 100 actions of a user on a product:
  file: { entities: { pair: { join_keys: [user_id, item] } } }
  view:
    entity: pair
    features: { types: { top_k: category, k: 3, exact_up_to: 100, window: last 100 } }
  events: [{ item: a, category: view, times: 90 }, { item: a, category: cart, times: 70 }, { category: buy }]
  read: { item: a }
  values: { types: [cart, view] }

hopsworks, distance between the last two withdrawals:
  view:
    features: { at: { last_n: [lat, lon], n: 2, window: lifetime } }
    derived:
      km: decimal(distance_km(at[0].lat, at[0].lon, at[1].lat, at[1].lon), 1)
  events: [{ lat: 0, lon: 0 }, { lat: 60, lon: 10 }, { lat: 60, lon: 12 }]
  values: { km: 111.2 }

volga, three largest numbers:
  view: { features: { largest: { max_by: amount, by: amount, n: 3, window: 30d } } }
  events: [{ amount: 7, ago: 900000 }, { amount: 2 }, { amount: 9 }, { amount: 4 }]
  values: { largest: [9, 7, 4] }

nexmark 7, highest of all bids in ten seconds:
  file: { entities: { market: { join_keys: [] } } }
  view:
    entity: market
    features: { best: { max_by: [item, amount], by: amount, window: tumbling 10s last } }
  events: [{ amount: 99, ago: 11 }, { user_id: u2, item: vase, amount: 8, ago: 10 }, { amount: 5 }]
  values: { best_item: vase, best_amount: 8 }

nexmark 19, ten highest bids of an auction:
  view: { features: { top: { max_by: [item, amount, event_time], by: amount, n: 10, window: lifetime } } }
  events: [{ item: a, amount: 9 }, { amount: 5, times: 10 }, { item: z, amount: 1 }]
  values: { top_item: [a, i9, i8, i7, i6, i5, i4, i3, i2, i1], top_amount: [9, 5, 5, 5, 5, 5, 5, 5, 5, 5] }

otto, share of an item in this hour and the one before:
  file:
    entities: { shop: { join_keys: [] }, item: { join_keys: [item] } }
    feature_views:
      whole:
        entity: shop
        source: payments
        features: { total: { count: true, windows: [tumbling 1h, tumbling 1h last] } }
    joined_views:
      shares:
        joins: { own: v, shop: whole }
        derived:
          present: own.n_tumbling_1h / shop.total_tumbling_1h
          before: own.n_last_tumbling_1h / shop.total_last_tumbling_1h
  view: { entity: item, features: { n: { count: true, windows: [tumbling 1h, tumbling 1h last] } } }
  events: [{ times: 4, ago: 600 }, { times: 2 }]
  read: { item: i0 }
  values: { present: 0.5, before: 0.25 }
